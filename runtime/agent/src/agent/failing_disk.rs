//! Keeps the agent trying while its disk fails, and ends it for a reboot if that is configured.

use std::future::pending;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use husk_apiserver::Credentials;
use husk_node::host::clock::uptime;
use husk_store::OpenError;
use husk_util::task::spawn_blocking;
use husk_util::{is_disk_fault, spare};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::AgentExit;
use crate::managed::Managed;
use crate::{ConfigurationError, DaemonConfig, DaemonError};

/// Time in which a failure may pass without a reboot, unless the minimum uptime is shorter.
const REBOOT_DELAY: Duration = Duration::from_secs(120);
/// Limits of the delay between attempts to read or to start.
const MIN_DELAY: Duration = Duration::from_millis(500);
const MAX_DELAY: Duration = Duration::from_secs(15);
/// Number of attempts to read an input. They have no delay, because the peripherals are not in their safe state yet.
const READ_ATTEMPTS: usize = 4;

/// The uptime from which the agent gives up on a failed disk, if it ever does.
#[derive(Clone, Copy)]
pub(super) struct ExitPolicy(pub(super) Option<Duration>);

impl ExitPolicy {
    /// Returns the time until the exit. The uptime bounds the rate of reboots, because no count can be stored.
    fn remaining(self, failed_for: Duration, uptime: Duration) -> Option<Duration> {
        let minimum = self.0?;
        Some(minimum.saturating_sub(uptime).max(minimum.min(REBOOT_DELAY).saturating_sub(failed_for)))
    }

    /// Resolves when the disk has been unwritable for so long that the agent is to exit.
    pub(super) async fn due(self, mut is_unwritable: watch::Receiver<bool>) {
        is_unwritable.mark_changed();
        while is_unwritable.changed().await.is_ok() {
            if *is_unwritable.borrow_and_update()
                && let Some(remaining) = self.remaining(Duration::ZERO, uptime())
            {
                if timeout(remaining, is_unwritable.changed()).await.is_err() {
                    return;
                }
                is_unwritable.mark_changed();
            }
        }
        pending().await
    }
}

/// Paces the attempts to start.
pub(super) struct Attempts {
    policy: ExitPolicy,
    first: Instant,
}

impl Attempts {
    pub(super) fn new(policy: ExitPolicy) -> Self {
        Self { policy, first: Instant::now() }
    }

    /// Returns the delay before the next attempt, or the reason why there is none.
    pub(super) fn after(&self, error: AgentExit) -> Result<Duration, AgentExit> {
        if !is_cause_of(&error) {
            return Err(error);
        }
        tracing::error!("cannot start yet, because the disk fails: {error}");

        match self.policy.remaining(self.first.elapsed(), uptime()) {
            Some(Duration::ZERO) => Err(AgentExit::DiskFailed),
            // The delay doubles with each attempt.
            _ => Ok(self.first.elapsed().clamp(MIN_DELAY, MAX_DELAY)),
        }
    }
}

/// Returns whether a start has failed because of the disk. A read-only file system prevents a start only if it has no
/// state, which points to a wrong `--data-dir`.
pub(super) fn is_cause_of(error: &AgentExit) -> bool {
    match error {
        AgentExit::Configuration(ConfigurationError::Unreadable { error, .. })
        | AgentExit::Daemon(DaemonError::Data { error, .. } | DaemonError::Store(OpenError::Io { error, .. })) => {
            is_disk_fault(error) && error.kind() != ErrorKind::ReadOnlyFilesystem
        }
        _ => false,
    }
}

/// An input that the agent reads only at its start.
#[derive(Clone)]
enum Input {
    File(PathBuf),
    Settings(Managed),
}

impl Input {
    fn is_unreadable(&self) -> bool {
        match self {
            Self::File(path) => spare::read(path).is_err_and(|error| is_disk_fault(&error)),
            Self::Settings(managed) => managed.trust().is_err(),
        }
    }
}

/// The inputs without which the agent has started, because the disk did not return them.
#[derive(Clone, Default)]
pub(super) struct Unread(Vec<Input>);

impl Unread {
    /// Checks the managed settings.
    pub(super) fn check_settings(&mut self, managed: &Managed) {
        self.check(Input::Settings(managed.clone()), Path::new("the managed settings"));
    }

    /// Checks the keys and certificates of the API.
    pub(super) fn check_credentials(&mut self, config: &DaemonConfig) {
        let mut paths = vec![config.node.data_dir.join("authority.pem")];
        if let Some((_, dir)) = &config.secure_listen {
            paths.extend([Credentials::CERTIFICATE, Credentials::KEY, Credentials::TOKENS].map(|name| dir.join(name)));
        }

        for path in paths {
            self.check_file(&path);
        }
    }

    /// Checks a file, and returns whether it is unreadable.
    pub(super) fn check_file(&mut self, path: &Path) -> bool {
        self.check(Input::File(path.to_owned()), path)
    }

    fn check(&mut self, input: Input, name: &Path) -> bool {
        let is_unreadable = (0..READ_ATTEMPTS).all(|_| input.is_unreadable());
        if is_unreadable {
            tracing::error!("cannot read {}; the agent restarts when it can; check the disk", name.display());
            self.0.push(input);
        }
        is_unreadable
    }

    /// Returns whether one of the inputs can be read now. A restart would roll back a system update that is on trial.
    pub(super) fn needs_restart(&self) -> bool {
        !husk_update::is_on_trial() && !self.0.iter().all(Input::is_unreadable)
    }

    /// Resolves when the agent [needs a restart](Self::needs_restart).
    pub(super) async fn readable(self) {
        if self.0.is_empty() {
            return pending().await;
        }

        loop {
            sleep(MAX_DELAY).await;

            let unread = self.clone();
            if spawn_blocking(move || unread.needs_restart()).await.unwrap_or(false) {
                return;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use rustix::io::Errno;

    use super::*;

    #[test]
    fn exit_waits_for_the_uptime_and_for_a_lasting_failure() {
        let policy = ExitPolicy(Some(Duration::from_secs(3600)));
        for times in [[0, 10, 3590], [3000, 3010, 590], [0, 9000, 120], [120, 3600, 0]] {
            let [failed_for, uptime, expected] = times.map(Duration::from_secs);
            assert_eq!(policy.remaining(failed_for, uptime), Some(expected));
        }

        assert_eq!(ExitPolicy(None).remaining(Duration::MAX, Duration::MAX), None);
    }

    #[test]
    fn only_disk_faults_are_retried() {
        for (errno, expected) in
            [(Errno::IO, true), (Errno::UCLEAN, true), (Errno::ACCESS, false), (Errno::ROFS, false)]
        {
            let errors: [AgentExit; 2] = [
                DaemonError::Data { path: PathBuf::new(), error: errno.into() }.into(),
                ConfigurationError::Unreadable { path: PathBuf::new(), error: errno.into() }.into(),
            ];
            assert!(errors.iter().all(|error| is_cause_of(error) == expected), "{errno}");
        }
    }
}
