//! Waits with a deadline.

use std::fs;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result};
use husk_test_support::wait::Wait;

/// Timeout for any wait. It is generous enough for an emulated board on a busy machine,
/// including a reboot and the repair of its card.
const TIMEOUT: Duration = Duration::from_secs(480);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Polls until the condition holds or fails. `what` names the awaited thing in the error after a timeout.
pub fn wait_until(what: &str, mut condition: impl FnMut() -> Result<bool>) -> Result<()> {
    let poll = || condition().map(|holds| holds.then_some(())).transpose();
    let result = Wait::DEFAULT.timeout(TIMEOUT).interval(POLL_INTERVAL).try_until(poll);
    result.with_context(|| format!("timed out waiting for {what}"))?
}

/// Waits until a log contains the text.
pub(crate) fn wait_for_log(log: &Path, text: &str) -> Result<()> {
    wait_until(&format!("{text:?} in {}", log.display()), || Ok(read_log(log).contains(text)))
}

/// Returns the content of a log, which may not exist yet.
pub(crate) fn read_log(log: &Path) -> String {
    String::from_utf8_lossy(&fs::read(log).unwrap_or_default()).into_owned()
}
