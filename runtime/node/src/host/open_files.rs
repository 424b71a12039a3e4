//! Checks that the open file limit is high enough for the pods. The engine raises the soft limit to the hard limit.

use rustix::process::{Resource, getrlimit};

/// File descriptors for the store, the API and its clients.
const AGENT_FILES: u64 = 256;
/// File descriptors per pod: for its address, its images, its containers' mounts and open files, and the threads that act as its
/// users.
const FILES_PER_POD: u64 = 16;

/// Logs a warning if the hard limit may be too low for `max_pods`.
pub fn check_open_files(max_pods: u32) {
    let needed = AGENT_FILES + FILES_PER_POD * u64::from(max_pods);
    // `None` means unlimited.
    let limit = getrlimit(Resource::Nofile).maximum;
    if let Some(limit) = limit.filter(|limit| *limit < needed) {
        tracing::warn!(
            "maxPods: {max_pods} pods may need {needed} open files, and the hard limit is {limit}: \
             raise it (LimitNOFILE= of the unit, ulimit -Hn), or set a lower maxPods"
        );
    }
}
