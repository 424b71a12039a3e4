//! A/B system updates of Linux boards.
//!
//! A board has two [`Slots`], each of which holds a whole system. An update is written to the slot that is not running,
//! boots once on [`Trial`], and is committed only if the board is as healthy as it was before.
//!
//! ```text
//! download ──▶ stage ──▶ switch ──▶ reboot ──▶ trial ─┬─▶ commit
//!                                                     └─▶ any reset: the old slot boots
//! ```
//!
//! [`write_update`] creates update files on a workstation. On the board, the [`Updater`] performs each [`Operation`] in
//! a worker process. It does all I/O through traits, so that tests can cut the power after every write.

#![forbid(unsafe_code)]

mod delta;
mod error;
mod files;
mod header;
mod health;
mod operation;
mod range;
mod record;
mod recovery;
mod release;
mod run_dir;
mod slots;
mod status;
#[cfg(test)]
mod tests;
mod updater;
mod write;

pub use delta::packing::{pack, unpack};
pub use error::Error;
pub use files::{Directory, Files};
pub use header::Header;
pub use health::{Baseline, Checks, Observation, PodHealth, Trial, Verdict};
pub use operation::{Install, Operation, Reply, WORKER_SUBCOMMAND};
pub use recovery::{Escrow, RECOVERY_PUBLIC_KEY, RecoverySecret};
pub use release::{DATA_FORMAT, ENGINE_VERSION, RELEASE_FILE, Release};
pub use run_dir::{RunDir, is_on_trial, read_status};
pub use semver::Version;
pub use slots::{Slot, Slots};
pub use status::{Phase, Status};
pub use updater::{Boot, Host, Source, Updater};
pub use write::{UpdateSpec, Written, write_update};

/// The actions of the API that begin and cancel the preparation for a firmware update. A worker receives them in
/// place of an operation.
pub const FIRMWARE_ACTIONS: [&str; 2] = ["prepare-firmware", "cancel-firmware"];

/// Name of the socket in the [`RunDir`] at which process 1 starts a worker for each connection. The
/// client sends the operation as one line, followed by its body.
pub const WORKER_SOCKET: &str = "workers";

/// File name extension of update files.
pub const EXTENSION: &str = "huskup";
