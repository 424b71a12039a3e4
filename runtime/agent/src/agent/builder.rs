//! The steps from a configuration file to a running [`Agent`].

use std::future::pending;
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::time::Duration;

use husk_engine::{Compiler, Peripheral, installed_compiler};
use husk_images::Puller;
use husk_images::bundle::trusted_keys;
use husk_util::lost_found;
use husk_util::task::spawn_blocking;

use super::failing_disk::{self, Attempts, ExitPolicy, Unread};
use super::{Agent, AgentExit};
use crate::managed::Managed;
use crate::state::protected_files::protect_keys;
use crate::{ClusterSettings, Configuration, Daemon, DaemonConfig, DaemonError, InvalidConfiguration};

const FILES_READABLE: AgentExit = AgentExit::Restart("with files that have become readable");

type Change<T> = Box<dyn Fn(&mut T) + Send + Sync>;

/// The inputs of an [`Agent`]. Start from [`Agent::builder`].
#[derive(Default)]
#[must_use]
pub struct AgentBuilder {
    config_file: Option<PathBuf>,
    changes: Vec<Change<Configuration>>,
    peripherals: Vec<Peripheral>,
    /// The settings that only the `husk` binary makes.
    pub process: ProcessSettings,
}

/// The child processes of `husk agent`, and its flags that have no field in the file.
#[derive(Default)]
pub struct ProcessSettings {
    /// Returns the compiler process, instead of an installed `husk-compiler`.
    pub compiler: Option<fn(&Configuration) -> Option<Compiler>>,
    /// The pull process.
    pub puller: Option<Puller>,
    /// The uptime from which a failed disk ends the agent.
    pub exit_on_disk_failure: Option<Duration>,
    /// Applies the flags for a cluster.
    pub cluster: Option<Change<ClusterSettings>>,
}

/// An agent whose files are repaired and read, and which has started no thread yet.
pub struct Prepared {
    /// The settings with which the agent will start.
    pub settings: Box<DaemonConfig>,
    builder: AgentBuilder,
    file: Configuration,
    managed: Managed,
    unread: Unread,
    attempts: Attempts,
}

impl AgentBuilder {
    /// Sets the configuration file, as `husk agent --config` does.
    pub fn config_file(mut self, path: impl Into<PathBuf>) -> Self {
        self.config_file = Some(path.into());
        self
    }

    /// Adds a change that is applied whenever the configuration is read. It overrides the file and the cluster.
    pub fn configure(mut self, change: impl Fn(&mut Configuration) + Send + Sync + 'static) -> Self {
        self.changes.push(Box::new(change));
        self
    }

    /// Adds a peripheral with the program's own driver. It replaces one of the same name in `husk.devices`.
    pub fn peripheral(mut self, peripheral: Peripheral) -> Self {
        self.peripherals.push(peripheral);
        self
    }

    /// Starts the agent on the current Tokio runtime, and restores its pods. It keeps trying while the disk fails.
    pub async fn start(self) -> Result<Agent, AgentExit> {
        let prepared = spawn_blocking(move || self.prepare()).await;
        let prepared = prepared.map_err(|error| DaemonError::Lost(error.to_string()))??;
        Ok(prepared.start(pending()).await?.expect("the start is never cancelled"))
    }

    /// Repairs and reads the files that determine the settings. A confined agent could not reach `lost+found`.
    pub fn prepare(self) -> Result<Prepared, AgentExit> {
        let attempts = Attempts::new(ExitPolicy(self.process.exit_on_disk_failure));
        let file = loop {
            match self.read_file() {
                Ok(file) => break file,
                Err(error) => std::thread::sleep(attempts.after(error)?),
            }
        };

        let own = self.adjusted(file.clone())?;
        let path = own.husk.data_dir.clone().unwrap_or_else(crate::default_data_dir);
        let data_dir = std::path::absolute(&path).map_err(|error| DaemonError::Data { path, error })?;
        let keys = trusted_keys(own.husk.trusted_keys.as_deref(), &data_dir);

        let others = own.static_pod_path.iter().chain(&own.husk.credentials_path).chain(&keys);
        lost_found::reclaim(&data_dir);
        others.filter(|dir| !dir.starts_with(&data_dir)).for_each(|dir| lost_found::reclaim(dir));
        protect_keys(&data_dir, &keys);

        let mut unread = Unread::default();
        let mut managed = Managed::new(&data_dir, self.config_file.as_deref(), &own);
        unread.check_settings(&managed);
        managed.begin();

        let file = managed.configuration(file);
        let settings = self.settings(file.clone(), &data_dir, &mut unread);
        let mut settings = settings.map_err(|error| end_trial(&managed, error))?;
        settings.managed = Some(managed.clone());
        settings.config_file.clone_from(&self.config_file);
        // The merge with a settings document has lost the file's spelling.
        settings.file.ambiguities = own.ambiguities;
        husk_node::check_open_files(settings.max_pods);
        Ok(Prepared { settings, builder: self, file, managed, unread, attempts })
    }

    pub(super) fn read_file(&self) -> Result<Configuration, AgentExit> {
        let Some(path) = &self.config_file else { return Ok(Configuration::default()) };
        let file = Configuration::read(path)?;
        file.warnings().iter().for_each(|warning| tracing::warn!("{}: {warning}", path.display()));
        Ok(file)
    }

    /// Applies the program's changes, and validates the result.
    pub(super) fn adjusted(&self, mut file: Configuration) -> Result<Configuration, AgentExit> {
        self.changes.iter().for_each(|change| change(&mut file));

        // `--node-name` accepts any host name, and the listener rejects a wrong `--listen`.
        let mut checked = file.clone();
        checked.husk.node_name = None;
        checked.husk.listen = None;
        checked.check().map_err(InvalidConfiguration::Value)?;
        Ok(file)
    }

    /// Resolves a configuration, and adds the program's peripherals and child processes.
    pub(super) fn daemon_config(&self, file: &Configuration, data_dir: &Path) -> DaemonConfig {
        let mut config = file.daemon_config(data_dir);
        config.node.devices = config.node.devices.with(&self.peripherals);

        let images = &mut config.node.images_config;
        images.compiler = match self.process.compiler {
            Some(compiler) => compiler(file),
            None => installed_compiler().map(|program| file.compiler(program, Vec::new())),
        };
        if let Some(registries) = &mut images.registries {
            registries.puller.clone_from(&self.process.puller);
        }
        config
    }

    fn settings(
        &self,
        file: Configuration,
        data_dir: &Path,
        unread: &mut Unread,
    ) -> Result<Box<DaemonConfig>, AgentExit> {
        let file = self.adjusted(file)?;
        file.gates().1.iter().for_each(|warning| tracing::warn!("{warning}"));
        let config = self.daemon_config(&file, data_dir);
        unread.check_credentials(&config);

        #[cfg(feature = "cluster")]
        let config = self.with_cluster(config, unread)?;
        Ok(Box::new(config))
    }

    #[cfg(feature = "cluster")]
    fn with_cluster(&self, mut config: DaemonConfig, unread: &mut Unread) -> Result<DaemonConfig, AgentExit> {
        let file = &config.file;
        let mut cluster = file.cluster();
        cluster.node_ip.extend(file.husk.network.node_ip);
        self.process.cluster.iter().for_each(|change| change(&mut cluster));
        cluster.check().map_err(InvalidConfiguration::Value)?;

        let mut join = crate::cluster::join_config(&cluster, &config.node.data_dir);
        if file.husk.node_name.is_none() {
            keep_node_name(&mut config.node, &join, unread);
        }
        join.node_name.clone_from(&config.node.node_name);

        config.node.network.node_ip = cluster.node_ip.first().copied();
        config.cluster = Some(crate::ClusterConfig::new(join, cluster));
        Ok(config)
    }
}

impl Prepared {
    /// Starts the agent. Returns `None` if `stop` resolves between two attempts.
    pub async fn start(self, stop: impl Future<Output = ()>) -> Result<Option<Agent>, AgentExit> {
        let Self { settings, builder, file, managed, unread, attempts } = self;
        let mut stop = pin!(stop);
        let daemon = loop {
            let delay = match Daemon::start(settings.clone()).await {
                Ok(daemon) => break daemon,
                Err(error) => attempts.after(end_trial(&managed, error.into()))?,
            };
            if tokio::time::timeout(delay, &mut stop).await.is_ok() {
                return Ok(None);
            }

            // No container runs yet, so a restart now costs less than a later one.
            if unread.needs_restart() {
                return Err(FILES_READABLE);
            }
        };
        builder.config_file.iter().for_each(|path| daemon.set_config_file(path.clone()));

        let requested = daemon.restarts.clone().due();
        let disk_failed = ExitPolicy(builder.process.exit_on_disk_failure).due(daemon.health.is_unwritable.subscribe());
        let due = Box::pin(async {
            tokio::select! {
                () = requested => AgentExit::Restart("for new settings or at the request of the cluster"),
                () = unread.readable() => FILES_READABLE,
                () = disk_failed => AgentExit::DiskFailed,
            }
        });

        let data_dir = settings.node.data_dir;
        Ok(Some(Agent { daemon, builder, data_dir, file, managed, due, exit: None }))
    }
}

/// Reverts the settings on trial after a failed start, unless the disk has caused it.
fn end_trial(managed: &Managed, error: AgentExit) -> AgentExit {
    let is_reverted = !failing_disk::is_cause_of(&error) && managed.fail_start(&error.to_string());
    if is_reverted { AgentExit::Restart("with the previous settings") } else { error }
}

/// Names the node as its certificate does, or as recorded while that is unreadable. A host name from DHCP may change,
/// and a renamed node would lose its pods.
#[cfg(feature = "cluster")]
fn keep_node_name(node: &mut husk_node::KubeletConfig, join: &husk_cluster::JoinConfig, unread: &mut Unread) {
    use husk_util::{Durability, FileMode, Replacement};

    let kubeconfig = join.kubeconfig.clone().unwrap_or_else(|| node.data_dir.join("cluster/kubeconfig"));
    let record = node.data_dir.join("node-name");
    let recorded = std::fs::read_to_string(&record).ok().and_then(|line| line.strip_suffix('\n').map(String::from));
    if unread.check_file(&kubeconfig) {
        node.node_name = recorded.unwrap_or_else(|| node.node_name.clone());
        return;
    }

    node.node_name = crate::cluster::certified_name(join).unwrap_or_else(|| node.node_name.clone());
    if kubeconfig.exists() && recorded.as_ref() != Some(&node.node_name) {
        // The next start repeats a failed write.
        let line = format!("{}\n", node.node_name);
        let _ = Replacement::new(&record, FileMode::DEFAULT, Durability::New).write(line.as_bytes());
    }
}
