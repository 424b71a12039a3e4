//! The threads that write the journal to the data partition.

use std::thread;
use std::time::{Duration, Instant};

use crate::journal::{HOUR, MAX_FILE_SIZE, collect_kernel_warnings, write};
use crate::system::progress::Step;
use crate::time::clock;

/// Starts threads that collect kernel warnings since boot, flush the buffer, and record the time once per hour. Writing
/// has its own thread because an SD card may stall for longer than the watchdog timeout.
pub(crate) fn start() {
    thread::spawn(collect_kernel_warnings);
    thread::spawn(|| {
        loop {
            let (started, mut written) = (Instant::now(), 0);
            while started.elapsed() < HOUR {
                thread::sleep(Duration::from_secs(1));
                let _step = Step::start("journal");
                // A failing card floods the log, and only a write reports that the partition has become read-only.
                let may_write =
                    written < MAX_FILE_SIZE || husk_util::refuses_writes(std::path::Path::new(crate::paths::DATA));
                written += if may_write { write() } else { 0 };
            }
            clock::save();
        }
    });
}
