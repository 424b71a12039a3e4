//! Supervises a node as the init of a board does. This is all the help that the node gets.

use std::mem;
use std::sync::{Arc, Mutex};

use husk_init::MAX_REPAIRS;

use crate::soak::boot::{Boot, Mounted, can_log};
use crate::soak::filler;
use crate::soak::node::Node;

/// Seconds between two rounds of supervision.
pub(crate) const TICK: u64 = 5;
/// Seconds without a writable file system or a ready agent before a reboot. It is the default of `rebootAfterSeconds`.
const REBOOT_AFTER: u64 = 600;
/// Seconds from the end of passing errors to the reboot of a node that does not write to its card. A board waits for up
/// to a day.
const RETRY_AFTER: u64 = 60;
/// Seconds before an agent that has exited starts again.
const RESTART_DELAY: u64 = 30;

#[derive(Default)]
pub(crate) struct Init {
    /// The result of the boot, once it is complete.
    pub(crate) mounted: Option<Mounted>,
    /// Whether the data directory is on the card, and not in memory. A client holds the lock during each write.
    pub(crate) is_durable: Arc<Mutex<bool>>,
    /// Whether the card has filler files that are no longer wanted.
    pub(crate) is_freeing: bool,
    pub(crate) reboots: u32,
    /// Bytes that boots with `e2fsck` have written, such as a new journal.
    pub(crate) boot_writes: u64,
    boot: Boot,
    /// Whether only lasting faults were in effect during the boot, so that another would have the same result.
    is_final: bool,
    is_unwritable: bool,
    is_agent_ready: bool,
    next_start: u64,
    last_healthy: u64,
    /// The card's number of errors in the last round.
    errors: u64,
}

impl Init {
    /// Returns the seconds by which the reboots so far extend a deadline. A worn block can cause one after each repair.
    pub(crate) fn reboot_allowance(&self) -> u64 {
        REBOOT_AFTER * u64::from(self.reboots.min(u32::from(MAX_REPAIRS) + 1))
    }

    /// Returns whether the node runs from its card, and no reboot is pending.
    pub(crate) fn is_settled(&self) -> bool {
        self.is_writable() || self.mounted == Some(Mounted::ReadOnly) && self.is_final
    }

    pub(crate) fn is_writable(&self) -> bool {
        self.mounted == Some(Mounted::Partition) && !self.is_unwritable
    }
}

impl Node<'_> {
    /// Supervises the node for a number of the agent's seconds.
    pub(crate) fn run_for(&mut self, seconds: u64) {
        let end = self.clock.now() + seconds;
        while let Some(left @ 1..) = end.checked_sub(self.clock.now()) {
            self.clock.sleep(left.min(TICK));
            self.supervise();
        }
    }

    /// Continues the boot, starts the agent or reboots, whichever is due.
    pub(crate) fn supervise(&mut self) {
        self.mount();
        let Some(mounted) = self.init.mounted else { return };
        self.supervise_agent();

        if mounted == Mounted::Partition {
            self.probe_disk();
        }
        if self.init.is_freeing && self.init.is_writable() {
            self.init.is_freeing = filler::free(&self.disk).is_err();
        }

        match self.reboot_delay() {
            Some(delay) if self.clock.now() > self.init.last_healthy + delay => self.reboot(),
            Some(_) => {}
            None => self.init.last_healthy = self.clock.now(),
        }
    }

    /// Continues the boot up to the mount of the data directory.
    pub(crate) fn mount(&mut self) {
        if self.init.mounted.is_some() {
            return;
        }

        let written = self.disk.card.medium().written();
        self.init.mounted = self.init.boot.advance(&mut self.disk, self.clock);
        if !self.init.boot.output.is_empty() {
            self.init.boot_writes += self.disk.card.medium().written() - written;
        }

        mem::take(&mut self.init.boot.output).lines().for_each(|line| self.note(line));
        let Some(mounted) = self.init.mounted else { return };
        self.note(&format!("mounted: {mounted:?}"));
        *self.init.is_durable.lock().expect("no panic") = mounted == Mounted::Partition;

        let medium = self.disk.card.medium();
        self.init.is_final = medium.is_worn() && !medium.has_passing_errors();
        self.init.is_unwritable = false;
        self.init.next_start = 0;
        self.init.last_healthy = self.clock.now();
    }

    /// Cuts the power and restores it. The next round of supervision boots the node.
    pub(crate) fn cut_power(&mut self) {
        self.kill();
        self.disk.cut_power();
        self.change_boot_id();

        self.init.mounted = None;
        self.init.boot = Boot::default();
    }

    fn supervise_agent(&mut self) {
        if self.has_exited() {
            self.kill();
            self.init.is_agent_ready = false;
            self.init.next_start = self.clock.now() + RESTART_DELAY;
        }

        if !self.is_started && self.clock.now() >= self.init.next_start {
            self.start();
            self.init.is_agent_ready = false;
        }
        self.init.is_agent_ready = self.init.is_agent_ready || self.is_serving();
    }

    fn probe_disk(&mut self) {
        let has_new_errors = self.disk.card.medium().errors() > self.init.errors;
        let text = if has_new_errors || self.init.is_unwritable { "I/O error\n" } else { "" };
        let is_unwritable = !can_log(&self.disk, text);
        self.init.errors = self.disk.card.medium().errors();

        if is_unwritable && !self.init.is_unwritable {
            self.note("ext4 has stopped writing");
        }
        self.init.is_unwritable = is_unwritable;
    }

    /// Returns for how long the current problem may last before a reboot, if there is one.
    fn reboot_delay(&self) -> Option<u64> {
        let may_recover = !self.init.is_final && !self.disk.card.medium().has_passing_errors();
        if self.init.mounted != Some(Mounted::Partition) && may_recover {
            return Some(RETRY_AFTER);
        }

        (self.init.is_unwritable || !self.init.is_agent_ready).then_some(REBOOT_AFTER)
    }

    fn reboot(&mut self) {
        assert!(self.has_bad_card, "the node needs a reboot, although its card returns no errors");
        self.note("rebooting");
        self.init.reboots += 1;

        self.terminate();
        self.disk.unmount();
        self.cut_power();
    }
}
