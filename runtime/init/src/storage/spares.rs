//! Protects the board's settings, keys and manifests against the loss of a block. The confined agent cannot write them.

use std::ffi::OsStr;
use std::path::Path;
use std::time::{Duration, Instant};
use std::{fs, thread};

use husk_util::{is_disk_fault, lost_found, separate_inode, spare};

use crate::journal::log;
use crate::paths::DATA;
use crate::settings::password;
use crate::storage::{repair, retry};
use crate::system::watchdog::Watchdog;

/// Interval at which the boot reads unreadable settings again.
const READ_INTERVAL: Duration = Duration::from_secs(2);
/// The files that are read only at boot.
const SETTINGS: [&str; 3] = ["board.yaml", "config.yaml", "hostname"];
/// Init's own records.
const RECORDS: [&str; 5] = ["board.working.yaml", "board.working.proof", "imported-settings", "sticks", password::FILE];
/// The directories in which every file has a spare.
const DIRECTORIES: [&str; 2] = ["pods", "trust.d"];

/// Restores the files that are lost or damaged, and updates their spares and labels.
pub(crate) fn protect() {
    let root = Path::new(DATA);
    // Init changes this directory all the time, so its modification time does not show that a user has removed a file.
    for path in SETTINGS.iter().chain(&RECORDS).map(|name| root.join(name)) {
        if repair::has_checked() && !path.exists() {
            spare::repair(&path, spare::Removal::IsDamage, |_| true);
        }
    }

    let is_listed = |name: &OsStr| SETTINGS.iter().chain(&RECORDS).any(|listed| name == *listed);
    spare::protect_user_files(root, is_listed);
    for dir in DIRECTORIES {
        spare::protect_user_files(&root.join(dir), |name| !name.as_encoded_bytes().starts_with(b"."));
        // A key that was revoked by renaming must not return under its former name.
        lost_found::label_entries(&root.join(dir));
    }
    lost_found::label_entries(root);
    protect_update_state(&root.join("update"));

    for path in spare::take_repairs() {
        log(format_args!("{}: repaired a damaged or missing file", path.display()));
    }
}

/// Makes the two copies of the state of updates independent.
fn protect_update_state(dir: &Path) {
    let [state, copy] = ["state.json", "state.json.copy"].map(|name| dir.join(name));
    let modified = |path: &Path| path.metadata().and_then(|metadata| metadata.modified()).ok();

    // Earlier versions do not update the copy.
    if modified(&copy).is_some() && modified(&copy) < modified(&state) {
        let _ = fs::remove_file(&copy);
    }
    separate_inode(&copy, &state);
    lost_found::label_entries(dir);
}

/// Waits up to `timeout` for unreadable settings. After that, requests another boot for the time when they are readable.
pub(crate) fn await_unreadable_settings(timeout: Duration, watchdog: &Watchdog) {
    let is_unreadable = |name: &str| fs::read(Path::new(DATA).join(name)).is_err_and(|error| is_disk_fault(&error));
    let started = Instant::now();

    for name in SETTINGS.into_iter().filter(|name| is_unreadable(name)) {
        log(format_args!("{DATA}/{name}: unreadable; waiting for the card"));
        while is_unreadable(name) {
            if started.elapsed() >= timeout {
                log(format_args!("{DATA}/{name}: unreadable; continuing without it until it can be read"));
                // Further polls would only read the page cache.
                retry::when(1, Box::new(move || !is_unreadable(name)));
                break;
            }

            watchdog.report_progress();
            thread::sleep(READ_INTERVAL);
            // The spare may become readable first.
            protect();
        }
    }
}
