//! Utilities that Husk's crates share. This crate has no public API.

#[cfg(feature = "tls")]
mod certificate_time;
mod disk_fault;
mod heap;
mod http;
mod inodes;
mod limited;
mod lost_found;
mod progress;
mod recent_log;
#[cfg(target_os = "linux")]
mod remove;
mod replace;
mod shortage;
mod spare;
mod stack;
mod task;
mod uplink;
#[cfg(feature = "tls")]
mod verifiers;

/// Items for Husk's other crates. They may change in any release.
#[doc(hidden)]
pub mod internal {
    pub use husk_text::{pem, text};

    /// Validity periods of server certificates on a board that does not know the time.
    #[cfg(feature = "tls")]
    pub mod certificate_time {
        pub use crate::certificate_time::{TIME_UNKNOWN_FILE, Verifier, verify_from};
    }

    /// Wrappers for spawning tasks.
    pub mod task {
        pub use crate::task::{detach, spawn, spawn_blocking};
    }

    /// The end of this process's own log.
    pub mod recent_log {
        pub use crate::recent_log::{append, text};
    }

    /// The return of files that a file system check has moved to `lost+found`.
    pub mod lost_found {
        pub use crate::lost_found::{is_out_of_reach, label, label_entries, label_of, reclaim, reclaim_from};
    }

    /// Spare copies of small files.
    pub mod spare {
        pub use crate::spare::directory::{Writer, orphans, protect_directory, protect_user_files, seal};
        pub use crate::spare::{
            Removal, fallback, is_held, protect, read, repair, report_repair, take_repairs, update, update_existing,
        };
    }

    pub use crate::disk_fault::{is_disk_fault, refuses_writes};
    pub use crate::heap::trim_heap;
    pub use crate::http::{Tunnel, open_tunnel, percent_encode};
    pub use crate::inodes::{has_space, separate_inode};
    pub use crate::limited::{check_size, read_file_limited, read_limited};
    pub use crate::progress::blocking::run_blocking;
    pub use crate::progress::supervisor::{LoopStatus, STALL_TIMEOUT, Supervisor};
    pub use crate::progress::{RestartableLoop, idle, inherit, monitor, progress, supervise};
    #[cfg(target_os = "linux")]
    pub use crate::remove::{remove_tree, remove_tree_in};
    pub use crate::replace::{Durability, FileMode, Replacement, StagedFile, parent_dir, sync_dir};
    pub use crate::shortage::{Shortage, check_descriptors};
    pub use crate::stack::{trim_stack, trim_stack_if_due};
    pub use crate::uplink::{METERED_FILE, OwnProxy, is_metered, own_proxy};
    #[cfg(feature = "tls")]
    pub use crate::verifiers::unverified_client;
}
