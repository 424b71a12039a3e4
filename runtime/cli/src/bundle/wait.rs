//! `husk bundle import --wait`: follows releases until the node has a verdict on each.

use std::collections::BTreeMap;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use husk_images::Digest;
use husk_images::internal::{Release, ReleaseState};

use super::host::{Error, Host};
use crate::client::failure::Failure;
use crate::out::{err, out, printable};

/// Exit code when the time is up, as for `timeout`.
const TIMED_OUT: u8 = 124;

/// The releases that have no verdict yet.
struct Pending {
    /// The digest of each, by the bundle's name.
    digests: BTreeMap<String, Digest>,
    /// The last line about each.
    progress: BTreeMap<String, String>,
    has_failure: bool,
}

/// Waits for the bundles with these names and digests. The node may restart meanwhile.
pub(super) fn wait(
    host: &dyn Host,
    digests: BTreeMap<String, Digest>,
    timeout: Option<Duration>,
) -> Result<ExitCode, Error> {
    let started = Instant::now();
    let has_passed = |time: Option<Duration>| time.is_some_and(|time| started.elapsed() >= time);
    let mut pending = Pending { digests, progress: BTreeMap::new(), has_failure: false };
    let mut is_reachable = true;

    loop {
        match host.list() {
            Ok(releases) => {
                pending.update(&releases);
                is_reachable = true;
            }
            Err(Error::Remote(failure)) if is_temporary(&failure) => {
                if std::mem::replace(&mut is_reachable, false) {
                    err("the node does not respond; still waiting");
                }
            }
            Err(error) => return Err(error),
        }

        if pending.digests.is_empty() {
            return Ok(if pending.has_failure { ExitCode::FAILURE } else { ExitCode::SUCCESS });
        }
        if pending.progress.is_empty() && has_passed(host.agent_timeout()) {
            err("error: no agent reports on this data directory; the release runs once `husk agent` does");
            return Ok(ExitCode::from(TIMED_OUT));
        }
        if has_passed(timeout) {
            let names = Vec::from_iter(pending.digests.into_keys()).join(", ");
            err(format_args!("error: timed out without a verdict on {names}; check it with `husk bundle ls -o wide`"));
            return Ok(if pending.has_failure { ExitCode::FAILURE } else { ExitCode::from(TIMED_OUT) });
        }
        std::thread::sleep(host.poll_interval());
    }
}

impl Pending {
    /// Prints what has changed, and drops the releases that have ended.
    fn update(&mut self, releases: &[Release]) {
        self.digests.retain(|name, digest| {
            let Some(release) = releases.iter().find(|release| release.name == *name && release.digest == *digest)
            else {
                err(format_args!("error: another command has replaced or removed the bundle {}", printable(name)));
                self.has_failure = true;
                return false;
            };

            let line = printable(&release.verdict());
            match release.state {
                ReleaseState::Committed => out(line),
                ReleaseState::Reverted | ReleaseState::Stuck => {
                    err(format_args!("error: {line}"));
                    self.has_failure = true;
                }
                // The agent has not judged the import yet.
                ReleaseState::Progressing if release.causes.is_empty() => {}
                ReleaseState::Progressing => {
                    if self.progress.insert(name.clone(), line.clone()).as_ref() != Some(&line) {
                        err(line);
                    }
                }
            }
            release.state == ReleaseState::Progressing
        });
    }
}

/// Returns whether a request may succeed once the link or the node is back.
fn is_temporary(failure: &Failure) -> bool {
    !matches!(failure, Failure::Server(status) if status.code < 500 && status.code != 429)
}
