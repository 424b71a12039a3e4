//! `husk agent`: the long-running node agent, which runs static pods and pods created through the API.

mod confinement;
pub(crate) mod failing_disk;
mod log;

use std::io::IsTerminal;
use std::net::SocketAddr;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::{Arc, Weak};
use std::time::Duration;

use anyhow::{Context, Result};
use clap::{Args, ValueEnum};
use husk_agent::internal::{Managed, disk_unwritable, protect_keys, restart_requested, set_managed};
use husk_agent::{
    BundlesConfig, Configuration, Daemon, DaemonConfig, LocalNode, StaticPodsConfig, default_data_dir, default_socket,
};
use husk_images::bundle::trusted_keys;
use husk_images::{CAN_PULL, ImageTable, ImagesConfig};
use husk_node::{KubeletConfig, MemoryReferences, check_open_files};
use husk_util::internal::task::spawn_blocking;
use husk_util::internal::{Supervisor, lost_found, spare};
use sd_notify::NotifyState;
use tokio::signal::unix::{SignalKind, signal};
use tracing_subscriber::filter::{LevelFilter, Targets};
use tracing_subscriber::prelude::*;

use self::confinement::Confinement;
use self::failing_disk::{Attempts, DISK_FAILED, ExitPolicy, Unread};
use crate::out::err;
use crate::{INTERNAL, compile, pull};

/// Default of `shutdownGracePeriodCriticalPods` when `shutdownGracePeriod` is set.
const SHUTDOWN_GRACE_CRITICAL: Duration = Duration::from_secs(10);
/// Extra time requested from the service manager for the agent's own shutdown, on top of the pods' grace period.
const SHUTDOWN_MARGIN: Duration = Duration::from_secs(60);
/// Time for which an exiting agent waits for its blocking threads.
const THREAD_EXIT_TIMEOUT: Duration = Duration::from_secs(20);
/// Default of `maxPods`.
const MAX_PODS: u32 = 1_000;
/// Log filter used if `HUSK_LOG` is not set. wasmtime-wasi is silenced because it warns on every unsupported call, and
/// a guest can repeat such a call indefinitely.
const DEFAULT_LOG: &str = "info,wasmtime_wasi=off";

/// Arguments of `husk agent`.
#[derive(Args)]
pub(crate) struct Agent {
    /// A KubeletConfiguration file, with Husk's own settings under `husk`; flags take precedence
    #[arg(long, value_name = "FILE", env = "HUSK_CONFIG")]
    config: Option<PathBuf>,
    /// Directory for persistent data: state, volumes and compiled modules
    #[arg(long, value_name = "DIR", env = "HUSK_DATA_DIR")]
    data_dir: Option<PathBuf>,
    /// Unix socket to serve the API on
    #[arg(long, value_name = "PATH", env = "HUSK_SOCKET")]
    socket: Option<PathBuf>,
    /// Loopback address to also serve the API on, such as 127.0.0.1:8001
    #[arg(long, value_name = "ADDRESS", value_parser = crate::listen_address::parse)]
    listen: Option<SocketAddr>,
    /// Directory of static pod manifests; a pod runs as long as its manifest is there
    #[arg(long, value_name = "DIR")]
    static_pods: Option<PathBuf>,
    /// Name of the node (default: the name in its cluster certificate, or else the hostname)
    #[arg(long, value_name = "NAME", alias = "hostname-override")]
    node_name: Option<String>,
    /// Map an image name to a .wasm file or to a directory that contains one
    #[arg(short, long = "image", value_name = "NAME=PATH", value_parser = crate::alias::parse)]
    images: Vec<(String, PathBuf)>,
    /// Format of the agent's log
    #[arg(long, value_enum, value_name = "FORMAT", default_value = "text")]
    log_format: LogFormat,
    #[command(flatten)]
    confinement: Confinement,
    #[command(flatten)]
    exit_policy: ExitPolicy,
    #[cfg(feature = "cluster")]
    #[command(flatten)]
    cluster: crate::cluster_flags::ClusterFlags,
}

/// Format of the agent's log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum LogFormat {
    /// Human-readable lines
    Text,
    /// One JSON object per line
    Json,
}

/// The reason why the agent shuts down.
enum Ending {
    Signal,
    /// The process starts again, for this purpose.
    Restart(&'static str),
    /// The disk has failed.
    Reboot,
    Failure(String),
}

/// The inputs of a start.
struct Prepared {
    file: Configuration,
    config: DaemonConfig,
    managed: Managed,
    unread: Unread,
}

impl Agent {
    /// Runs the agent until it receives SIGTERM or SIGINT.
    pub(crate) fn run(self) -> Result<ExitCode> {
        self.init_logging();
        // Use a fixed umask, so that the modes of files created by the agent and by guests do not depend on the parent
        // process.
        rustix::process::umask(rustix::fs::Mode::from_raw_mode(0o022));

        let attempts = Attempts::new(self.exit_policy);
        let prepared = loop {
            match self.prepare() {
                Err(error) if failing_disk::is_cause_of(&error) => match attempts.after(&error) {
                    Some(delay) => std::thread::sleep(delay),
                    None => return Ok(exit_for_reboot()),
                },
                prepared => break prepared?,
            }
        };

        let Prepared { file, config, .. } = &prepared;
        check_open_files(config.max_pods);
        crate::agent_user::warn_if_foreign(&config.node.data_dir);
        self.confinement.apply(file, config, &self.kubeconfigs(file));

        let runtime = husk_util::internal::agent_runtime().context("cannot start the async runtime")?;

        // After the start, which has the deepest calls, only signals and failures wake this thread.
        let mut serving = self.serve_boxed(prepared, &attempts);
        let result = runtime.block_on(std::future::poll_fn(move |context| {
            let poll = std::hint::black_box(serving.as_mut()).poll(context);
            husk_util::internal::trim_stack();
            poll
        }));

        // Dropping the runtime would wait forever for a thread that is blocked on a lock or a dead disk.
        runtime.shutdown_timeout(THREAD_EXIT_TIMEOUT);
        result
    }

    /// Repairs and reads the files that determine the configuration. A confined agent could not reach `lost+found`.
    fn prepare(&self) -> Result<Prepared> {
        let own = self.read_config_file()?;
        let data_dir = self.data_dir(&own)?;
        let keys = trusted_keys(own.husk.trusted_keys.as_deref(), &data_dir);

        let others = [&self.static_pods, &own.static_pod_path, &own.husk.credentials_path].into_iter().flatten();
        lost_found::reclaim(&data_dir);
        others.chain(&keys).filter(|dir| !dir.starts_with(&data_dir)).for_each(|dir| lost_found::reclaim(dir));
        protect_keys(&data_dir, &keys);

        let mut unread = Unread::default();
        let mut managed = Managed::new(&data_dir, self.config.as_deref(), &own);
        unread.check_settings(&managed);
        managed.begin();

        let file = managed.configuration(own);
        file.gates().1.iter().for_each(|warning| tracing::warn!("{warning}"));
        let config = self.daemon_config(&file)?;
        #[cfg(feature = "cluster")]
        let config = self.keep_node_name(&file, config, &mut unread);
        unread.check_credentials(&config);
        Ok(Prepared { file, config, managed, unread })
    }

    /// Records the name in the node's certificate, and uses it while that is unreadable. A renamed node would lose pods.
    #[cfg(feature = "cluster")]
    fn keep_node_name(&self, file: &Configuration, mut config: DaemonConfig, unread: &mut Unread) -> DaemonConfig {
        use husk_util::internal::{Durability, FileMode, Replacement};

        if self.node_name.is_some() || file.husk.node_name.is_some() {
            return config;
        }

        let KubeletConfig { data_dir, node_name, .. } = &mut config.node;
        let kubeconfig = self.kubeconfigs(file).pop().unwrap_or_else(|| data_dir.join("cluster/kubeconfig"));
        let record = data_dir.join("node-name");
        let recorded = std::fs::read_to_string(&record).ok().and_then(|line| line.strip_suffix('\n').map(String::from));

        if unread.check_file(&kubeconfig) {
            *node_name = recorded.unwrap_or_else(default_node_name);
        } else if kubeconfig.exists() && recorded.as_ref() != Some(&*node_name) {
            // The next start repeats a failed write.
            let _ = Replacement::new(&record, FileMode::DEFAULT, Durability::New)
                .write(format!("{node_name}\n").as_bytes());
        }
        config
    }

    /// Returns the files with the node's credentials that may be outside the data directory.
    fn kubeconfigs(&self, file: &Configuration) -> Vec<PathBuf> {
        #[cfg(feature = "cluster")]
        let settings = self.cluster.settings(file).unwrap_or_else(|_| file.cluster());
        #[cfg(not(feature = "cluster"))]
        let settings = file.cluster();
        Vec::from_iter(settings.kubeconfig)
    }

    fn read_config_file(&self) -> Result<Configuration> {
        let Some(path) = &self.config else { return Ok(Configuration::default()) };
        let file = Configuration::read(path)?;
        file.warnings().iter().for_each(|warning| tracing::warn!("{}: {warning}", path.display()));
        Ok(file)
    }

    fn data_dir(&self, file: &Configuration) -> Result<PathBuf> {
        let data_dir = self.data_dir.clone().or_else(|| file.husk.data_dir.clone()).unwrap_or_else(default_data_dir);
        std::path::absolute(&data_dir).with_context(|| format!("{}: invalid path", data_dir.display()))
    }

    fn init_logging(&self) {
        let requested = std::env::var("HUSK_LOG").ok().and_then(|text| log_filter(&text));
        let filtered = tracing_subscriber::registry().with(requested.or_else(|| DEFAULT_LOG.parse().ok()));
        let log = tracing_subscriber::fmt::layer().with_writer(|| log::LogWriter).with_target(false);
        // Stderr may be a file on a full disk. Reporting the failed write would fail too, and that panics.
        let log = log.log_internal_errors(false);
        // Cannot fail: this is the only place that sets the global subscriber.
        let _ = match self.log_format {
            LogFormat::Text => filtered.with(log.with_ansi(std::io::stderr().is_terminal())).try_init(),
            LogFormat::Json => filtered.with(log.json()).try_init(),
        };
    }

    /// Merges the flags, the configuration file and the defaults, in that order of precedence.
    fn daemon_config(&self, file: &Configuration) -> Result<DaemonConfig> {
        let husk_config = &file.husk;
        let data_dir = self.data_dir(file)?;
        let node_name = self.node_name.clone().or_else(|| husk_config.node_name.clone());
        // A host name from DHCP may change, but the cluster knows the node by the name in its certificate.
        #[cfg(feature = "cluster")]
        let node_name = node_name.or_else(|| {
            let settings = self.cluster.settings(file).ok()?;
            crate::join::certified_name(&crate::join::join_config(&settings, &data_dir))
        });
        let images = husk_config.images.clone().into_iter().chain(self.images.clone());
        let static_pods = self.static_pods.as_ref().or(file.static_pod_path.as_ref()).map(|dir| {
            let mut pods_config = StaticPodsConfig::new(dir.clone());
            pods_config.gates = file.gates().0;
            pods_config.check = file.file_check_frequency.map_or(pods_config.check, |span| span.0);
            pods_config
        });
        let grace = file.shutdown_grace_period.map_or(Duration::ZERO, |span| span.0);
        let critical = file.shutdown_grace_period_critical_pods.map_or(SHUTDOWN_GRACE_CRITICAL, |span| span.0);
        let keys = trusted_keys(husk_config.trusted_keys.as_deref(), &data_dir);
        let bundles_path = husk_config.bundles_path.clone().unwrap_or_else(|| data_dir.join("bundles"));
        let bundles = BundlesConfig::new(bundles_path, keys, husk_config.require_signed_bundles.unwrap_or(false));
        let credentials = husk_config.credentials_path.clone().unwrap_or_else(|| data_dir.join("credentials"));
        Ok(DaemonConfig {
            node: KubeletConfig {
                cache_dir: Some(husk_config.cache_dir.clone().unwrap_or_else(|| data_dir.join("modules"))),
                images: ImageTable::new(images),
                images_config: images_config(file),
                devices: husk_config.devices.peripherals(),
                references: Arc::new(MemoryReferences::default()),
                node_name: node_name.unwrap_or_else(default_node_name),
                limits: file.limits(),
                data_dir,
            },
            socket: self.socket.clone().or_else(|| husk_config.socket.clone()).unwrap_or_else(default_socket),
            listen: self.listen.or(husk_config.listen),
            secure_listen: husk_config.secure_listen.map(|address| (address, credentials)),
            static_pods,
            bundles: Some(bundles),
            shutdown_grace: grace,
            shutdown_grace_critical: critical.min(grace),
            max_pods: file.max_pods.unwrap_or(MAX_PODS),
            gates: file.gates().0,
        })
    }

    /// Keeps the large future, and the frame of its `poll`, out of the caller's frame, which lasts as long as the agent.
    #[inline(never)]
    fn serve_boxed<'a>(
        &'a self,
        prepared: Prepared,
        attempts: &'a Attempts,
    ) -> std::pin::Pin<Box<dyn Future<Output = Result<ExitCode>> + 'a>> {
        Box::pin(self.serve(prepared, attempts))
    }

    async fn serve(&self, prepared: Prepared, attempts: &Attempts) -> Result<ExitCode> {
        let Prepared { mut file, config, managed, unread } = prepared;
        let mut terminate = signal(SignalKind::terminate()).context("cannot install signal handler")?;
        let mut interrupt = signal(SignalKind::interrupt()).context("cannot install signal handler")?;
        let mut hang_up = signal(SignalKind::hangup()).context("cannot install signal handler")?;
        let socket = config.socket.clone();
        let data_dir = config.node.data_dir.clone();
        let supervisor = Supervisor::default();
        let mut daemon = loop {
            let error = match supervisor.scope(self.start(&file, config.clone(), managed.clone())).await {
                Err(error) if failing_disk::is_cause_of(&error) => error,
                Err(error) if managed.fail_start(&format!("{error:#}")) => {
                    return restart("with the previous settings");
                }
                started => break started?,
            };

            let Some(delay) = attempts.after(&error) else { return Ok(exit_for_reboot()) };
            tokio::select! {
                () = tokio::time::sleep(delay) => {}
                _ = terminate.recv() => return Ok(ExitCode::SUCCESS),
                _ = interrupt.recv() => return Ok(ExitCode::SUCCESS),
            }

            // No container runs yet, so a restart now costs less than a later one.
            if unread.needs_restart() {
                return restart("with files that have become readable");
            }
        };
        drop(config);

        if let Some(path) = &self.config {
            daemon.set_config_file(path.clone());
        }
        tracing::info!(
            socket = %socket.display(),
            url = daemon.address().map(|address| tracing::field::display(format!("http://{address}"))),
            secure_url = daemon.secure_address().map(|address| tracing::field::display(format!("https://{address}"))),
            "ready"
        );
        notify_systemd(NotifyState::Ready);
        tokio::spawn(feed_watchdog(Arc::downgrade(daemon.node()), supervisor));
        let mut requested = std::pin::pin!(restart_requested(&daemon));
        let mut readable = std::pin::pin!(unread.readable());
        let mut disk_failed = std::pin::pin!(self.exit_policy.due(disk_unwritable(&daemon)));
        let ending = loop {
            tokio::select! {
                () = &mut requested => break Ending::Restart("at the request of the cluster"),
                () = &mut readable => break Ending::Restart("with files that have become readable"),
                () = &mut disk_failed => break Ending::Reboot,
                _ = terminate.recv() => break Ending::Signal,
                _ = interrupt.recv() => break Ending::Signal,
                _ = hang_up.recv() => self.reload(&mut file, &mut daemon, &managed),
                cause = daemon.task_exited() => break Ending::Failure(cause),
            }
        };
        tracing::info!("shutting down: stopping pods");
        notify_systemd(NotifyState::Stopping);
        let stop_timeout = daemon.shutdown_timeout().saturating_add(SHUTDOWN_MARGIN);
        notify_systemd(NotifyState::Custom(&format!("EXTEND_TIMEOUT_USEC={}", stop_timeout.as_micros())));
        let stopping = async {
            let result = daemon.shut_down().await;
            // After a reboot, a key that a user has just removed would count as lost.
            let data_dir = data_dir.clone();
            let _ = spawn_blocking(move || {
                protect_keys(&data_dir, &[]);
                spare::seal(&data_dir);
            })
            .await;
            result
        };
        let ending = match tokio::time::timeout(stop_timeout, stopping).await {
            _ if matches!(ending, Ending::Reboot | Ending::Restart(_)) => ending,
            Ok(result) => result.map(|()| ending)?,
            Err(_) => Ending::Failure(format!(
                "the shutdown did not finish within {stop_timeout:?}; check the data directory's disk"
            )),
        };
        match ending {
            Ending::Restart(purpose) => restart(purpose),
            Ending::Reboot => Ok(exit_for_reboot()),
            Ending::Signal => Ok(ExitCode::SUCCESS),
            Ending::Failure(_) if husk_agent::internal::is_restore_staged(&data_dir) => restart("to restore a backup"),
            Ending::Failure(cause) => {
                err(format_args!("husk agent failed: {cause}"));
                Ok(ExitCode::from(INTERNAL))
            }
        }
    }

    #[cfg(feature = "cluster")]
    async fn start(&self, file: &Configuration, config: DaemonConfig, managed: Managed) -> Result<Daemon> {
        let settings = self.cluster.settings(file)?;
        let mut join = crate::join::join_config(&settings, &config.node.data_dir);
        join.node_name = config.node.node_name.clone();
        let mut options = file.daemon_options();
        set_managed(&mut options, managed);
        options.allowed_host_paths = self.confinement.allowed_host_paths(file);
        options.network.node_ip = settings.node_ip.first().copied();
        options.cluster = Some(husk_agent::ClusterConfig::new(join, settings));
        Ok(Daemon::start_with_options(config, options).await?)
    }

    #[cfg(not(feature = "cluster"))]
    async fn start(&self, file: &Configuration, config: DaemonConfig, managed: Managed) -> Result<Daemon> {
        let cluster = file.cluster();
        if cluster.kubeconfig.is_some() || cluster.bootstrap_kubeconfig.is_some() {
            tracing::warn!("husk.cluster is ignored: this build of husk cannot join a cluster");
        }
        let mut options = file.daemon_options();
        set_managed(&mut options, managed);
        options.allowed_host_paths = self.confinement.allowed_host_paths(file);
        Ok(Daemon::start_with_options(config, options).await?)
    }

    /// Reloads the configuration and rescans the static pod directory.
    fn reload(&self, file: &mut Configuration, daemon: &mut Daemon, managed: &Managed) {
        daemon.rescan();
        let (new, config) = match self
            .read_config_file()
            .map(|own| managed.configuration(own))
            .and_then(|new| Ok((self.daemon_config(&new)?, new)))
        {
            Ok((config, new)) => (new, config),
            Err(error) => return tracing::error!("reload failed, keeping the current configuration: {error:#}"),
        };
        let differences = file.differences(&new);
        for (field, takes_effect) in &differences {
            match takes_effect {
                true => tracing::info!(field, "configuration field changed and applied"),
                false => tracing::warn!(field, "configuration field changed; restart the agent to apply it"),
            }
        }
        if differences.is_empty() {
            tracing::info!("configuration unchanged");
        }
        daemon.reconfigure(config.reconfiguration());
        check_open_files(config.max_pods);
        // Fields that need a restart keep their running value, so that the next reload reports them again.
        file.apply_reloadable(&new);
    }
}

/// Returns the image sources, together with the compile and pull worker commands.
fn images_config(file: &Configuration) -> ImagesConfig {
    let mut config = ImagesConfig { compiler: compile::compiler(file), ..file.images() };
    if !CAN_PULL && !file.husk.registries.is_empty() {
        tracing::warn!("husk.registries is ignored: this build of husk has no registry support");
    }
    if let Some(registries) = &mut config.registries {
        registries.puller = pull::puller();
    }
    config
}

fn exit_for_reboot() -> ExitCode {
    tracing::error!("exiting because the disk has failed; reboot with a file system check, or replace the disk");
    ExitCode::from(DISK_FAILED)
}

/// Starts the agent again.
fn restart(purpose: &str) -> Result<ExitCode> {
    /// `EX_TEMPFAIL`, after which a service manager restarts the agent even under `Restart=on-failure`.
    const TRY_AGAIN: u8 = 75;

    tracing::info!("restarting {purpose}");
    if std::env::var_os("NOTIFY_SOCKET").is_some() {
        return Ok(ExitCode::from(TRY_AGAIN));
    }
    let program = std::env::current_exe().ok().filter(|path| path.exists()).unwrap_or_else(|| "/proc/self/exe".into());
    let error = std::process::Command::new(program).args(std::env::args_os().skip(1)).exec();
    Err(error).context("cannot restart the agent; start it again")
}

fn notify_systemd(state: NotifyState<'_>) {
    // The agent does not have to run under a service manager.
    if let Err(error) = sd_notify::notify(&[state]) {
        tracing::debug!(%error, "systemd");
    }
}

/// Feeds the systemd watchdog as long as the node responds and no loop has failed, so that a hung agent is restarted.
///
/// Holds only a weak reference: the node keeps the state store open, and only its sole owner can close the store
/// cleanly.
async fn feed_watchdog(node: Weak<LocalNode>, supervisor: Supervisor) {
    let Some(watchdog_timeout) = sd_notify::watchdog_enabled() else { return };
    let mut ticks = tokio::time::interval(watchdog_timeout / 3);
    ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        let Some(is_responsive) = node.upgrade().map(|node| node.is_responsive()) else { return };
        if matches!(tokio::time::timeout(watchdog_timeout / 3, is_responsive).await, Ok(true))
            && supervisor.failed().is_empty()
        {
            notify_systemd(NotifyState::Watchdog);
        }
    }
}

/// Returns the hostname, converted to a valid node name.
fn default_node_name() -> String {
    let name = std::fs::read_to_string(Path::new("/proc/sys/kernel/hostname")).unwrap_or_default();
    let name: String = name.trim().to_ascii_lowercase().chars().map(|c| if c == '_' { '-' } else { c }).collect();
    if name.is_empty() { "husk".into() } else { name }
}

/// Parses `HUSK_LOG`.
///
/// Unless they are named, `husk_images` and `husk_node` get the level of `husk_agent`, which contained them in released versions, and
/// `tungstenite` is off, because it logs the contents of `exec` and `attach` sessions.
fn log_filter(text: &str) -> Option<Targets> {
    let targets: Targets = text.parse().ok()?;
    let level_of = |name: &str| targets.iter().find_map(|(target, level)| (target == name).then_some(level));
    let agent = level_of("husk_agent");
    let defaults = [("husk_images", agent), ("husk_node", agent), ("tungstenite", Some(LevelFilter::OFF))];
    let added = defaults.map(|(name, default)| Some((name, level_of(name).or(default)?)));
    Some(targets.with_targets(added.into_iter().flatten()))
}

#[cfg(test)]
mod tests {
    use tracing::Level;

    use super::*;

    #[test]
    fn level_of_the_agent_applies_to_node_and_images() {
        let filter = log_filter("warn,husk_agent=debug,husk_images=error").expect("valid");
        assert!(filter.would_enable("husk_node::driver", &Level::DEBUG));
        assert!(!filter.would_enable("husk_images::pull", &Level::WARN));
        assert!(!filter.would_enable("husk_engine", &Level::INFO));
    }

    #[test]
    fn session_contents_are_not_logged_at_trace_level() {
        let filter = log_filter("trace").expect("valid");
        assert!(filter.would_enable("husk_node", &Level::TRACE));
        assert!(!filter.would_enable("tungstenite::protocol", &Level::TRACE));
    }
}
