//! Periodic checks of the running slot.
//!
//! The firmware of a Raspberry Pi and the loaders of released cards do not fall back, and U-Boot does not check the
//! modules. Such a board must leave a damaged slot while its system still runs.

use std::fs::{self, File};
use std::path::Path;
use std::thread;
use std::time::Duration;

use husk_slots::checksums;
use husk_update::{Operation, Phase};
use rustix::fs::{Advice, fadvise};

use crate::journal::{self, log};
use crate::storage::system_slot::RUNNING;
use crate::storage::vault::recovery;

/// Delay before the first check, in which the pods start, and before damage is confirmed.
const DELAY: Duration = Duration::from_secs(30);
const INTERVAL: Duration = Duration::from_secs(24 * 3600);

/// Starts the thread that makes the checks. It holds no progress step, because a reboot may be fatal to a failing slot.
pub(super) fn start() {
    thread::spawn(|| {
        loop {
            thread::sleep(DELAY);
            if cfg!(feature = "uefi") {
                recovery::expire_preparation();
            }
            check();
            thread::sleep(INTERVAL);
        }
    });
}

fn check() {
    // A failed rollback changes the phase, and so is not repeated.
    let is_committed = || husk_update::read_status().is_some_and(|status| status.phase == Phase::Committed);
    if !is_committed() || damaged_file().is_none() {
        return;
    }

    thread::sleep(DELAY);
    let Some(name) = damaged_file().filter(|_| is_committed()) else { return };
    let problem = format!("{name} in the running slot is damaged; install its update again");
    log(format_args!("update: {problem}. Trying the previous version"));
    journal::problem("slot", Some(problem));
    super::run_worker(&Operation::Rollback);
}

fn damaged_file() -> Option<String> {
    let open = |name: &str| {
        let file = File::open(Path::new(RUNNING).join(name))?;
        // The cache would hide damage on the card.
        let _ = fadvise(&file, 0, None, Advice::DontNeed);
        Ok(file)
    };

    let list = fs::read_to_string(Path::new(RUNNING).join(checksums::FILE)).ok()?;
    checksums::find_damaged(&list, open).map(str::to_owned)
}
