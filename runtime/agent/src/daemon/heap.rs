//! Returns the memory that a burst of work has left behind to the operating system.

use std::sync::Arc;
use std::time::Duration;

use husk_store::Store;
use husk_util::{idle, next_tick};

/// Interval between checks.
const INTERVAL: Duration = Duration::from_secs(5);
/// Number of checks after the last sign of work. Caches expire and idle threads exit within ten seconds.
const CHECKS_AFTER_WORK: u8 = 3;
/// Growth of the resident memory that counts as work although no object has changed, in pages.
const MIN_GROWTH: u64 = 256;

/// Trims the heap after objects have changed or the process has grown. Runs for the lifetime of the agent.
pub(super) async fn trim_periodically(store: Arc<Store>) {
    let (mut version, mut trimmed_pages, mut checks_left) = (0, 0, 0);
    loop {
        idle(next_tick(INTERVAL)).await;
        let has_changed = std::mem::replace(&mut version, store.version()) != version;
        if has_changed || resident_pages() > trimmed_pages + MIN_GROWTH {
            checks_left = CHECKS_AFTER_WORK;
        }
        if checks_left > 0 {
            checks_left -= 1;
            if checks_left == 0 {
                store.shorten_history();
            }
            husk_images::forget_decoded_index();
            let _ = husk_util::task::spawn_blocking(husk_util::trim_heap).await;
            trimmed_pages = resident_pages();
        }
    }
}

fn resident_pages() -> u64 {
    let sizes = std::fs::read_to_string("/proc/self/statm").unwrap_or_default();
    sizes.split(' ').nth(1).and_then(|pages| pages.parse().ok()).unwrap_or(0)
}
