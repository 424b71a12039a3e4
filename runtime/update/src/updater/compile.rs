//! Prepares native code for the system in the other slot while the pods still run.

use std::cell::Cell;

use super::Updater;
use crate::record::Record;
use crate::{Error, Phase, Status};

impl Updater<'_> {
    /// Lets the other slot's compiler, if it has one, compile the modules that it lacks code for. The slot must have
    /// been verified. A repetition compiles only what is still missing.
    pub(super) fn compile_for_other_slot(&self) -> Result<(), Error> {
        let slot = self.slots.running().other();
        let record = Record::load(self.files)?;
        let Some(release) = record.system(slot).map(|system| &system.release).filter(|release| release.compiler) else {
            return Ok(());
        };

        let has_reported = Cell::new(false);
        let progress = |message: String| {
            has_reported.set(true);
            let status = Status { target: Some(release.version.clone()), ..self.status() };
            self.host.publish(&status.with_outcome(Phase::Staging, message));
        };
        let result = self.host.compile_ahead(slot, &release.engine, &progress);

        // While the phase is `Staging`, a cancellation kills the worker. A failure is published by the caller.
        if has_reported.get() && result.is_ok() {
            self.publish();
        }
        result
    }
}
