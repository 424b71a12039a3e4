//! `husk agent`: the long-running node agent, which runs static pods and pods created through the API.

mod confinement;
mod log;

use std::io::IsTerminal;
use std::net::SocketAddr;
use std::os::unix::process::CommandExt as _;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::{Arc, Weak};
use std::time::Duration;

use anyhow::{Context, Result};
use clap::{Args, ValueEnum};
use husk_agent::{AgentBuilder, AgentExit, Configuration, Prepared};
use husk_node::Kubelet;
use husk_util::Supervisor;
use sd_notify::NotifyState;
use tokio::signal::unix::{SignalKind, signal};
use tracing_subscriber::filter::{LevelFilter, Targets};
use tracing_subscriber::prelude::*;

use self::confinement::Confinement;
use crate::out::err;
use crate::{INTERNAL, compile, pull};

/// `EX_IOERR`, the exit code with which the agent asks its unit to reboot the machine.
pub(crate) const DISK_FAILED: u8 = 74;
/// Time for which an exiting agent waits for its blocking threads.
const THREAD_EXIT_TIMEOUT: Duration = Duration::from_secs(20);
/// Log filter used if `HUSK_LOG` is not set. wasmtime-wasi is silenced because it warns on every unsupported call, and
/// a guest can repeat such a call indefinitely.
const DEFAULT_LOG: &str = "info,wasmtime_wasi=off";

/// Arguments of `husk agent`.
#[derive(Args, Clone)]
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
    /// Loopback address to also serve the API on, to every local user; `husk kubeconfig --local` needs none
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
    /// Exit with 74 if the data directory's disk has failed and the machine has been up for this long, such as 1h
    #[arg(long, value_name = "UPTIME", env = "HUSK_EXIT_ON_DISK_FAILURE", value_parser = parse_uptime)]
    exit_on_disk_failure: Option<Duration>,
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

impl Agent {
    /// Runs the agent until it receives SIGTERM or SIGINT.
    pub(crate) fn run(self) -> Result<ExitCode> {
        self.init_logging();
        // Use a fixed umask, so that the modes of files created by the agent and by guests do not depend on the parent
        // process.
        rustix::process::umask(rustix::fs::Mode::from_raw_mode(0o022));

        let prepared = match self.builder().prepare() {
            Ok(prepared) => prepared,
            Err(reason) => return exit(reason),
        };
        crate::agent_user::warn_if_foreign(&prepared.settings.node.data_dir);
        self.confinement.apply(&prepared.settings);

        let runtime = husk_util::agent_runtime().context("cannot start the async runtime")?;

        // After the start, which has the deepest calls, only signals and failures wake this thread.
        let mut serving = serve_boxed(prepared);
        let result = runtime.block_on(std::future::poll_fn(move |context| {
            let poll = std::hint::black_box(serving.as_mut()).poll(context);
            husk_util::trim_stack();
            poll
        }));

        // Dropping the runtime would wait forever for a thread that is blocked on a lock or a dead disk.
        runtime.shutdown_timeout(THREAD_EXIT_TIMEOUT);
        result
    }

    fn builder(&self) -> AgentBuilder {
        let flags = self.clone();
        let mut builder = husk_agent::Agent::builder().configure(move |file| flags.apply(file));
        if let Some(path) = &self.config {
            builder = builder.config_file(path);
        }

        builder.process.compiler = Some(compile::compiler);
        builder.process.puller = pull::puller();
        builder.process.exit_on_disk_failure = self.exit_on_disk_failure;
        #[cfg(feature = "cluster")]
        {
            let flags = self.cluster.clone();
            builder.process.cluster = Some(Box::new(move |settings| flags.apply(settings)));
        }
        builder
    }

    /// Overrides the configuration with the flags.
    fn apply(&self, file: &mut Configuration) {
        file.static_pod_path = self.static_pods.clone().or(file.static_pod_path.take());

        let husk = &mut file.husk;
        husk.data_dir = self.data_dir.clone().or(husk.data_dir.take());
        husk.socket = self.socket.clone().or(husk.socket.take());
        husk.listen = self.listen.or(husk.listen);
        husk.node_name = self.node_name.clone().or(husk.node_name.take());
        husk.images.extend(self.images.clone());
        if let Some(dir) = &self.confinement.default_host_path {
            husk.allowed_host_paths.get_or_insert_with(|| vec![dir.clone()]);
        }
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
}

/// Keeps the large future, and the frame of its `poll`, out of the caller's frame, which lasts as long as the agent.
#[inline(never)]
fn serve_boxed(prepared: Prepared) -> std::pin::Pin<Box<dyn Future<Output = Result<ExitCode>>>> {
    Box::pin(serve(prepared))
}

/// Connects the agent to the signals and to the service manager.
async fn serve(prepared: Prepared) -> Result<ExitCode> {
    let mut terminate = signal(SignalKind::terminate()).context("cannot install signal handler")?;
    let mut interrupt = signal(SignalKind::interrupt()).context("cannot install signal handler")?;
    let mut hang_up = signal(SignalKind::hangup()).context("cannot install signal handler")?;
    let mut stop = std::pin::pin!(async {
        tokio::select! {
            _ = terminate.recv() => {}
            _ = interrupt.recv() => {}
        }
    });

    let socket = prepared.settings.socket.clone();
    let mut agent = match prepared.start(&mut stop).await {
        Ok(Some(agent)) => agent,
        Ok(None) => return Ok(ExitCode::SUCCESS),
        Err(reason) => return exit(reason),
    };

    let daemon = agent.daemon();
    tracing::info!(
        socket = %socket.display(),
        url = daemon.address().map(|address| tracing::field::display(format!("http://{address}"))),
        secure_url = daemon.secure_address().map(|address| tracing::field::display(format!("https://{address}"))),
        "ready"
    );
    notify_systemd(NotifyState::Ready);
    tokio::spawn(feed_watchdog(Arc::downgrade(daemon.node()), agent.supervisor()));

    loop {
        tokio::select! {
            () = &mut stop => break,
            () = agent.exit_requested() => break,
            _ = hang_up.recv() => if let Err(error) = agent.reload() {
                tracing::error!("reload failed, keeping the current configuration: {error}");
            },
        }
    }

    tracing::info!("shutting down: stopping pods");
    notify_systemd(NotifyState::Stopping);
    notify_systemd(NotifyState::Custom(&format!("EXTEND_TIMEOUT_USEC={}", agent.shutdown_timeout().as_micros())));
    agent.shut_down().await.map_or_else(exit, |()| Ok(ExitCode::SUCCESS))
}

/// Restarts the process or returns its exit code, as the reason requires.
fn exit(reason: AgentExit) -> Result<ExitCode> {
    match reason {
        AgentExit::Restart(purpose) => restart(purpose),
        AgentExit::DiskFailed => {
            tracing::error!("exiting because {reason}");
            Ok(ExitCode::from(DISK_FAILED))
        }
        AgentExit::Failed(_) => {
            err(format_args!("husk {reason}"));
            Ok(ExitCode::from(INTERNAL))
        }
        _ => Err(reason.into()),
    }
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
async fn feed_watchdog(node: Weak<Kubelet>, supervisor: Supervisor) {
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

/// Parses the minimum uptime before a reboot.
pub(crate) fn parse_uptime(text: &str) -> Result<Duration, String> {
    let uptime = husk_api::duration::parse_signed(text).map_err(|error| error.to_string())?;
    if uptime.as_secs() < 1 {
        return Err("must be at least 1s, because it limits the rate of reboots; use a duration such as 1h".into());
    }
    Ok(uptime.unsigned_abs())
}

/// Parses `HUSK_LOG`. `tungstenite` is off unless it is named, because it logs the contents of `exec` and `attach` sessions.
fn log_filter(text: &str) -> Option<Targets> {
    let targets: Targets = text.parse().ok()?;
    let is_named = targets.iter().any(|(target, _)| target == "tungstenite");
    Some(if is_named { targets } else { targets.with_target("tungstenite", LevelFilter::OFF) })
}

#[cfg(test)]
mod tests {
    use tracing::Level;

    use super::*;

    #[test]
    fn uptime_must_be_positive() {
        assert_eq!(parse_uptime("1h"), Ok(Duration::from_secs(3600)));
        assert!(["0", "-1h", "soon"].iter().all(|text| parse_uptime(text).is_err()));
    }

    #[test]
    fn session_contents_are_not_logged_at_trace_level() {
        let filter = log_filter("trace").expect("valid");
        assert!(filter.would_enable("husk_node", &Level::TRACE));
        assert!(!filter.would_enable("tungstenite::protocol", &Level::TRACE));
    }
}
