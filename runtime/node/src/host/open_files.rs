//! Checks that the open file limit is high enough for the pods. The engine raises the soft limit to the hard limit.

use husk_core::eviction::Observation;
use rustix::process::{Resource, getrlimit};

/// File descriptors for the store, the API and its clients.
const AGENT_FILES: u64 = 256;
/// File descriptors per pod: for its address, its images, its containers' mounts and open files, and the threads that act as its
/// users.
pub(crate) const FILES_PER_POD: u64 = 16;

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

/// Returns the agent's available descriptors, given the numbers of its pods and of their handles.
pub(crate) fn observe(pods: u64, handles: u64) -> Option<Observation> {
    const OPEN: &str = "/proc/self/fd";
    let capacity = getrlimit(Resource::Nofile).current?;
    let estimate = AGENT_FILES + FILES_PER_POD * pods + handles;

    // Before Linux 6.2 the directory has no size, and counting its entries is slow and needs a descriptor.
    let open = match std::fs::metadata(OPEN).ok()?.len() {
        0 if estimate < capacity / 2 => estimate,
        0 => std::fs::read_dir(OPEN).map_or(estimate, |entries| entries.count() as u64),
        open => open,
    };
    Some(Observation { available: capacity.saturating_sub(open), capacity })
}
