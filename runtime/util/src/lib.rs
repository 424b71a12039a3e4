//! Utilities that Husk's crates share. This crate has no public API.

mod limited;
#[cfg(feature = "tasks")]
mod progress;
mod saved;
mod spare;

/// Items for Husk's other crates. They may change in any release.
#[doc(hidden)]
pub mod internal {
    /// Spare copies of small files.
    pub mod spare {
        pub use crate::spare::{Removal, protect, repair, report_repair, take_repairs, update, update_existing};
    }

    pub use crate::limited::{check_size, read_file_limited, read_limited};
    #[cfg(feature = "tasks")]
    pub use crate::progress::blocking::run_blocking;
    #[cfg(feature = "tasks")]
    pub use crate::progress::supervisor::{LoopStatus, STALL_TIMEOUT, Supervisor};
    #[cfg(feature = "tasks")]
    pub use crate::progress::{RestartableLoop, idle, inherit, monitor, progress, supervise};
    pub use crate::saved::{pem, text};
}
