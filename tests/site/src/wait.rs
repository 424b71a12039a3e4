//! Waits with a deadline.

use std::path::Path;
use std::time::{Duration, Instant};
use std::{fs, thread};

use anyhow::{Result, ensure};

/// Timeout for any wait. It is generous enough for an emulated board on a busy machine.
const TIMEOUT: Duration = Duration::from_secs(300);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Polls until the condition holds or fails. `what` names the awaited thing in the error after a timeout.
pub fn wait_until(what: &str, mut condition: impl FnMut() -> Result<bool>) -> Result<()> {
    let deadline = Instant::now() + TIMEOUT;
    while !condition()? {
        ensure!(Instant::now() < deadline, "timed out waiting for {what}");
        thread::sleep(POLL_INTERVAL);
    }
    Ok(())
}

/// Waits until a log contains the text.
pub(crate) fn wait_for_log(log: &Path, text: &str) -> Result<()> {
    wait_until(&format!("{text:?} in {}", log.display()), || Ok(read_log(log).contains(text)))
}

/// Returns the content of a log, which may not exist yet.
pub(crate) fn read_log(log: &Path) -> String {
    String::from_utf8_lossy(&fs::read(log).unwrap_or_default()).into_owned()
}
