//! A container as the payer of the work that the agent does for it.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use husk_util::payer::Payer;

use super::Network;
use crate::limits::account::Account;
use crate::limits::scheduler::SchedEntity;

#[derive(Debug)]
pub(crate) struct ContainerPayer {
    pub(crate) cpu: Arc<SchedEntity>,
    pub(crate) memory: Arc<Account>,
    pub(crate) network: Arc<dyn Network>,
}

impl Payer for ContainerPayer {
    fn charge_cpu(&self, used: Duration) {
        self.cpu.charge(used);
    }

    fn hold_memory(&self, before: u64, after: u64) {
        self.memory.hold_transient(before, after);
    }

    fn has_free_memory(&self) -> bool {
        self.memory.room_beyond_reserve(u64::MAX) > 0
    }

    fn machine_room(&self) -> u64 {
        self.memory.machine_room()
    }

    fn warn(&self, reason: &'static str, message: fmt::Arguments<'_>) {
        self.network.warn(reason, message);
    }
}
