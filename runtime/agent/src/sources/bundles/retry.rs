//! Decides when an import that failed for lack of a resource, or with an I/O error, is attempted again.

use std::path::Path;
use std::time::{Duration, Instant};

use husk_images::StoreError;
use husk_images::bundle::BundleError;
use husk_util::{Shortage, check_descriptors, refuses_writes};

/// Number of blocks or inodes that must have been freed. A bundle that never fits must not be written at every scan.
const MIN_FREED: u64 = 64;
/// Limits of the delay after any other I/O error, such as that of a USB drive with a loose contact.
const MIN_DELAY: Duration = Duration::from_secs(10);
const MAX_DELAY: Duration = Duration::from_secs(900);

/// The event that a failed import waits for.
#[derive(Clone, Copy)]
pub(super) enum Retry {
    Descriptors,
    Time(Instant),
    Writable,
    /// More space than the disk had after the failure.
    Space {
        blocks: u64,
        inodes: u64,
    },
}

impl Retry {
    /// Returns a delay that doubles with each failure of a file that was first seen at `since`.
    pub(super) fn backoff(since: Instant) -> Self {
        Self::Time(Instant::now() + since.elapsed().clamp(MIN_DELAY, MAX_DELAY))
    }

    /// Returns the condition for another attempt, or `None` if the bundle itself is at fault.
    pub(super) fn after(error: &BundleError, data_dir: &Path, since: Instant) -> Option<Self> {
        if refuses_writes(data_dir) {
            return Some(Self::Writable);
        }

        let Some(shortage) = Shortage::from_cause(error) else {
            let BundleError::Layout(StoreError::Io { source, .. }) = error else { return None };
            return source.raw_os_error().map(|_| Self::backoff(since));
        };

        match shortage {
            Shortage::Transient => Some(Self::Descriptors),
            Shortage::DiskFull => {
                let disk = rustix::fs::statvfs(data_dir).ok()?;
                Some(Self::Space { blocks: disk.f_bavail, inodes: disk.f_favail })
            }
        }
    }

    pub(super) fn is_due(self, data_dir: &Path) -> bool {
        match self {
            Self::Descriptors => check_descriptors().is_ok(),
            Self::Writable => !refuses_writes(data_dir),
            Self::Time(at) => Instant::now() >= at,
            Self::Space { blocks, inodes } => rustix::fs::statvfs(data_dir).is_ok_and(|disk| {
                disk.f_bavail.saturating_sub(blocks).max(disk.f_favail.saturating_sub(inodes)) >= MIN_FREED
            }),
        }
    }
}
