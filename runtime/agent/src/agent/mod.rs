//! Assembles a [`Daemon`] from its configuration, and recovers from damaged files, bad settings and a failing disk.

mod builder;
mod failing_disk;

use std::path::PathBuf;
use std::time::Duration;

use husk_node::check_open_files;
use husk_util::task::{BoxFuture, spawn_blocking};
use husk_util::{Supervisor, spare};

pub use self::builder::{AgentBuilder, Prepared, ProcessSettings};
use crate::backup::apply::is_restore_staged;
use crate::managed::Managed;
use crate::state::protected_files::protect_keys;
use crate::{Configuration, ConfigurationError, Daemon, DaemonError, InvalidConfiguration};

/// Time for the agent's own shutdown, on top of the pods' grace period.
const SHUTDOWN_MARGIN: Duration = Duration::from_secs(60);

/// The reason why an [`Agent`] has not started, or has stopped by itself.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum AgentExit {
    /// The configuration file cannot be used.
    #[error(transparent)]
    Configuration(#[from] ConfigurationError),
    /// The program has set an invalid value.
    #[error(transparent)]
    Invalid(#[from] InvalidConfiguration),
    /// The daemon cannot start or stop.
    #[error(transparent)]
    Daemon(#[from] DaemonError),
    /// The process has to start again, for this purpose.
    #[error("the agent must restart {0}")]
    Restart(&'static str),
    /// The disk of the data directory accepts no writes.
    #[error("the disk has failed; reboot with a file system check, or replace the disk")]
    DiskFailed,
    /// A part of the agent has ended or hangs.
    #[error("agent failed: {0}")]
    Failed(String),
}

/// A [`Daemon`] with the configuration and the recovery of `husk agent`. Dropping it is equivalent to a crash.
pub struct Agent {
    daemon: Daemon,
    builder: AgentBuilder,
    data_dir: PathBuf,
    /// The configuration in force, before the program's changes.
    file: Configuration,
    managed: Managed,
    /// Resolves when a restart or a reboot is due.
    due: BoxFuture<'static, AgentExit>,
    exit: Option<AgentExit>,
}

impl Agent {
    /// Returns a builder with the defaults of `husk agent`.
    pub fn builder() -> AgentBuilder {
        AgentBuilder::default()
    }

    /// Returns the daemon, which gives access to the pods and the API.
    pub fn daemon(&self) -> &Daemon {
        &self.daemon
    }

    /// Returns the supervisor of the agent's loops.
    pub fn supervisor(&self) -> Supervisor {
        self.daemon.supervisor.clone()
    }

    /// Resolves when the agent has to [shut down](Self::shut_down), which returns the reason. It is cancel-safe.
    pub async fn exit_requested(&mut self) {
        if self.exit.is_none() {
            self.exit = Some(tokio::select! {
                exit = &mut self.due => exit,
                cause = self.daemon.task_exited() => AgentExit::Failed(cause),
            });
        }
    }

    /// Reads the configuration again, and rescans the static pods and bundles. After an error, no setting has changed.
    pub fn reload(&mut self) -> Result<(), AgentExit> {
        self.daemon.rescan();
        let new = self.managed.configuration(self.builder.read_file()?);
        let adjusted = self.builder.adjusted(new.clone())?;
        let effective = self.builder.adjusted(self.file.clone())?.differences(&adjusted);

        let differences = self.file.differences(&new);
        for difference @ (field, takes_effect) in &differences {
            match takes_effect {
                true if !effective.contains(difference) => tracing::warn!(field, "configuration field is overridden"),
                true => tracing::info!(field, "configuration field changed and applied"),
                false => tracing::warn!(field, "configuration field changed; restart the agent to apply it"),
            }
        }
        if differences.is_empty() {
            tracing::info!("configuration unchanged");
        }

        let config = self.builder.daemon_config(&adjusted, &self.data_dir);
        self.daemon.reconfigure(&config);
        check_open_files(config.max_pods);
        // Fields that need a restart keep their running value, so that the next reload reports them again.
        self.file.apply_reloadable(&new);
        Ok(())
    }

    /// Returns the maximum duration of [`shut_down`](Self::shut_down).
    pub fn shutdown_timeout(&self) -> Duration {
        self.daemon.shutdown_timeout().saturating_add(SHUTDOWN_MARGIN)
    }

    /// Stops the pods, puts the peripherals into their safe state, and writes all state to the disk.
    pub async fn shut_down(self) -> Result<(), AgentExit> {
        let timeout = self.shutdown_timeout();
        let data_dir = self.data_dir.clone();
        let stopping = async {
            let result = self.daemon.shut_down().await;
            // After a reboot, a key that a user has just removed would count as lost.
            let sealing = spawn_blocking(move || {
                protect_keys(&data_dir, &[]);
                spare::seal(&data_dir);
            });
            let _ = sealing.await;
            result
        };

        let exit = match tokio::time::timeout(timeout, stopping).await {
            _ if matches!(self.exit, Some(AgentExit::DiskFailed | AgentExit::Restart(_))) => self.exit,
            Ok(result) => result.map(|()| self.exit)?,
            Err(_) => Some(AgentExit::Failed(format!(
                "the shutdown did not finish within {timeout:?}; check the data directory's disk"
            ))),
        };
        match exit {
            Some(AgentExit::Failed(_)) if is_restore_staged(&self.data_dir) => {
                Err(AgentExit::Restart("to restore a backup"))
            }
            exit => exit.map_or(Ok(()), Err),
        }
    }
}
