//! `--wait`: follows releases until the node has a verdict on each.

use std::collections::BTreeMap;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use clap::Args;
use husk_images::bundle::{Release, ReleaseState};
use husk_images::{Digest, Order};

use super::host::{Error, Host};
use crate::client::duration::DurationArg;
use crate::client::failure::Failure;
use crate::out::{err, out, printable};

/// Exit code when the time is up, as for `timeout`.
const TIMED_OUT: u8 = 124;

/// The flags with which a command waits for its effect.
#[derive(Args)]
pub(super) struct WaitArgs {
    /// Follow the release until the node has a verdict on it
    #[arg(long)]
    pub(super) wait: bool,
    /// Maximum time for --wait; 0 means no limit
    #[arg(long, value_name = "TIME", default_value = "15m", requires = "wait")]
    timeout: DurationArg,
}

impl WaitArgs {
    /// Waits for the bundles with these names and digests, if the flag is set.
    pub(super) fn follow(
        &self,
        host: &dyn Host,
        digests: BTreeMap<String, Digest>,
        order: Order,
    ) -> Result<ExitCode, Error> {
        let goal = match order {
            Order::Run => ReleaseState::Committed,
            Order::Stage => ReleaseState::Staged,
            Order::RollBack => ReleaseState::Reverted,
        };
        let pending = Pending { digests, progress: BTreeMap::new(), goal, has_failure: false };

        if self.wait { wait(host, pending, self.timeout.or_forever()) } else { Ok(ExitCode::SUCCESS) }
    }
}

/// The releases that have no verdict yet.
struct Pending {
    /// The digest of each, by the bundle's name.
    digests: BTreeMap<String, Digest>,
    /// The last line about each.
    progress: BTreeMap<String, String>,
    /// The state that the command has asked for.
    goal: ReleaseState,
    has_failure: bool,
}

/// Polls the node, which may restart meanwhile.
fn wait(host: &dyn Host, mut pending: Pending, timeout: Option<Duration>) -> Result<ExitCode, Error> {
    let started = Instant::now();
    let has_passed = |time: Option<Duration>| time.is_some_and(|time| started.elapsed() >= time);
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
                state if state == self.goal => out(line),
                // Staging the release that already runs leaves nothing to switch.
                ReleaseState::Committed if self.goal == ReleaseState::Staged => out(line),
                ReleaseState::Committed | ReleaseState::Staged | ReleaseState::Reverted | ReleaseState::Stuck => {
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
