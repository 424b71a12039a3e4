//! Tracks a network interface and its carrier. Both can come and go: a USB adapter is re-enumerated, or a switch loses
//! power.

use std::path::Path;
use std::time::{Duration, Instant};
use std::{fs, thread};

use crate::logging::log;

const INTERFACES: &str = "/sys/class/net";
/// Time after which a missing interface is logged.
const WARN_AFTER: Duration = Duration::from_secs(30);
/// Interval at which the interface is polled.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// An interface, between two changes of its carrier.
#[derive(PartialEq, Eq)]
pub(crate) struct Link {
    pub(crate) name: String,
    /// The kernel's interface index. A re-enumerated interface has the same name, but a new index and no address.
    pub(crate) index: u64,
    /// The kernel's count of carrier changes.
    changes: u64,
}

impl Link {
    /// Waits for the named interface, or for the first one in name order.
    pub(crate) fn wait_for(interface: Option<&str>) -> Self {
        let mut warn_at = Some(Instant::now() + WARN_AFTER);
        loop {
            if let Some(link) = Self::find(interface) {
                return link;
            }
            if warn_at.take_if(|at| *at < Instant::now()).is_some() {
                log("no network interface found; continuing without a network until one appears");
            }
            thread::sleep(POLL_INTERVAL);
        }
    }

    fn find(interface: Option<&str>) -> Option<Self> {
        let names = fs::read_dir(INTERFACES).ok()?.flatten().filter_map(|entry| entry.file_name().into_string().ok());
        let name = names.filter(|name| interface.map_or(name != "lo", |interface| name == interface)).min()?;
        let number = |file| fs::read_to_string(Path::new(INTERFACES).join(&name).join(file)).ok()?.trim().parse().ok();
        Some(Self { index: number("ifindex")?, changes: number("carrier_changes")?, name })
    }

    /// Waits for `time` and returns `true`. Returns `false` early if the link changes or is no longer the selected
    /// interface.
    pub(crate) fn is_stable_for(&self, interface: Option<&str>, time: Duration) -> bool {
        let started = Instant::now();
        while Self::find(interface).as_ref() == Some(self) {
            let Some(left) = time.checked_sub(started.elapsed()) else { return true };
            thread::sleep(left.min(POLL_INTERVAL));
        }
        false
    }
}
