//! `husk run`: runs pods in the foreground until they have all finished.

mod bundles;
mod data;
mod exits;
mod json;
mod limits;
mod lines;
mod live;
mod logs;
mod printer;
mod profile;
mod raw;
mod reporter;
mod session;
mod simulator;
mod sources;
mod stdout;
mod verdict;
mod watch;

use std::io::IsTerminal;
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use clap::{Args, ValueEnum};
use husk_agent::Configuration;
use husk_core::backoff::BackoffConfig;
use husk_core::duration::HumanDuration;
use husk_engine::{Debugging, EngineError, Profiler};
use husk_images::{ImageTable, ImagesConfig};
use husk_node::{Exit, Kubelet, KubeletConfig, KubeletError, MemoryReferences, NodeLimits, PreflightError};
use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};

use self::data::DataDir;
use self::live::Live;
use self::printer::Printer;
use self::profile::Profile;
use self::reporter::Reporter;
use self::session::{Goal, Outcome, Session};
use self::sources::Sources;
use self::verdict::HealthCheck;
use self::watch::{Environment, Watcher};
use crate::cache_dir::default_cache_dir;
use crate::interrupts::Interrupts;
use crate::manifest::{ManifestPod, Manifests};
use crate::out::err;
use crate::{BAD_INPUT, INTERNAL, check, compile, style};

/// Exit code after a timeout, as in `timeout(1)`.
const TIMED_OUT: u8 = 124;
/// A preflight check that takes longer than this is assumed to be compiling.
const SLOW_PREFLIGHT: Duration = Duration::from_millis(500);

/// Arguments of `husk run`.
#[derive(Args)]
pub(crate) struct Run {
    #[command(flatten)]
    sources: Sources,
    /// Map an image name to a .wasm file or to a directory that contains one; may override a well-known name
    #[arg(short, long = "image", value_name = "NAME=PATH", value_parser = crate::alias::parse)]
    images: Vec<(String, PathBuf)>,
    /// Agent configuration file, read for `husk.devices`, `husk.network`, `husk.compileMemory`, `husk.compileTimeout` and
    /// `resolvConf`
    #[arg(long, value_name = "FILE", env = "HUSK_CONFIG")]
    config: Option<PathBuf>,
    /// Let the script at this socket serve all peripherals of the configuration: a path, or IP:PORT
    #[arg(long, value_name = "ADDRESS")]
    simulator: Option<String>,
    /// Delete the pods after this time, such as 90s or 1h, and exit with 124
    #[arg(short, long, value_name = "TIME")]
    timeout: Option<HumanDuration>,
    /// Succeed if the pods become ready, stay healthy for this time and then stop gracefully; --timeout then limits the
    /// wait for readiness (default: 2m)
    #[arg(long, value_name = "TIME", conflicts_with = "watch")]
    healthy_for: Option<HumanDuration>,
    /// Restart a pod when its module, manifest or bundle changes, and keep running until Ctrl-C
    #[arg(short, long)]
    watch: bool,
    /// Write a CPU profile of each container for speedscope when the run ends (default: husk.speedscope.json)
    #[arg(long, value_name = "FILE", num_args = 0..=1, require_equals = true, default_missing_value = profile::DEFAULT_FILE)]
    profile: Option<PathBuf>,
    /// Output format (default: raw for a module, live on a terminal, otherwise lines)
    #[arg(short, long, value_enum, value_name = "FORMAT")]
    output: Option<Output>,
    /// Maximum delay before a container is restarted, from 1s to 300s
    #[arg(long, value_name = "TIME", value_parser = restart_period)]
    max_container_restart_period: Option<HumanDuration>,
    /// Directory for emptyDir volumes and claims (default: a temporary directory)
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
    /// Directory for compiled modules (default: husk's directory in the user's cache)
    #[arg(long, value_name = "DIR", env = crate::cache_dir::VARIABLE)]
    cache_dir: Option<PathBuf>,
}

/// Output format of `husk run`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Output {
    /// Containers, probes and back-off at the bottom of the terminal, logs and events above
    Live,
    /// One line per event and per log line
    Lines,
    /// One JSON object per event and per log line
    Json,
    /// Only the programs' own output, unchanged; problems go to standard error
    Raw,
}

impl Run {
    /// Runs the pods. The exit code reflects their outcome.
    pub(crate) fn run(mut self) -> Result<ExitCode> {
        self.output = self.output.or(self.sources.is_module().then_some(Output::Raw));
        if self.watch {
            watch::check_manifests(&self.sources.paths())?;
        }

        // With `--watch`, this first reading only sizes the view. The watcher reports errors and waits for a correction.
        let (mut manifests, _) = self.sources.read(&ImageTable::new(self.images.clone()));
        if !self.watch && !manifests.errors.is_empty() {
            return Ok(report_errors(&manifests));
        }
        if !self.watch && manifests.pods.is_empty() {
            check::report(&manifests);
            err("the manifests define no pod, so there is nothing to run");
            return Ok(self.healthy_for.map_or(ExitCode::SUCCESS, |_| ExitCode::from(BAD_INPUT)));
        }

        let mut file = self.config.as_deref().map(crate::config::read).transpose()?.unwrap_or_default();
        file.check_spelling().context("--config")?;
        if let Some(address) = &self.simulator {
            file.husk.devices.simulate(address).map_err(anyhow::Error::msg).context("--simulator")?;
        }
        if !self.watch
            && let Err(error) = manifests.network.allocate(file.network().service_range)
        {
            err(format_args!("{}: {error}", style::red("error")));
            return Ok(report_errors(&manifests));
        }
        let profile = self.profile.as_deref().map(Profile::new).transpose()?.map(Arc::new);

        let runtime = tokio::runtime::Runtime::new().context("cannot start the async runtime")?;
        runtime.block_on(async {
            if self.simulator.is_some() {
                simulator::wait_for_script(file.husk.devices.peripherals()).await;
            }

            let mut interrupts = Interrupts::catch();
            let data = DataDir::new(self.data_dir.clone(), &self.sources)?;
            let references = Arc::new(MemoryReferences::default());
            if !self.watch {
                bundles::unpack(&mut manifests, data.private_store().as_ref());
                if !manifests.errors.is_empty() {
                    return Ok(report_errors(&manifests));
                }
                install_references(&references, &mut manifests, data.claims());
            }

            let profiler = profile.clone().map(|profile| profile as Arc<dyn Profiler>);
            let (exit_sender, exits) = unbounded_channel();
            let node = self.node(data.node(), references.clone(), &file, Debugging { profiler }, exit_sender)?;
            if !self.watch
                && let Some(code) = self.check_pods(&node, &mut manifests, &mut interrupts).await
            {
                return Ok(code);
            }

            let stdin = std::io::stdin();
            let has_input = !stdin.is_terminal() && rustix::io::ioctl_fionread(&stdin).is_ok_and(|bytes| bytes > 0);
            if has_input && self.sources.is_module() {
                let warning = style::yellow("warning");
                err(format_args!("{warning}: the module gets no standard input; mount a file with a manifest"));
            }

            let reporter = self.reporter(&node, &manifests.pods)?;
            let printer = Printer::start(reporter).context("cannot start the output thread")?;
            let session = Session::new(&node, printer, interrupts, exits, self.goal(), file.log_bytes());
            let outcome = if self.watch {
                let environment =
                    Environment { node: &node, references: &references, configuration: &file, data: &data };
                self.watch(session, environment).await
            } else {
                session.run(manifests.pods).await
            };
            Ok(shut_down(node, profile.as_deref(), outcome).await)
        })
    }

    fn goal(&self) -> Goal {
        let timeout = self.timeout.map(|span| span.0);
        match self.healthy_for {
            Some(duration) => Goal::Healthy(HealthCheck::new(duration.0, timeout)),
            None => Goal::Finish { timeout },
        }
    }

    /// Prints the problems of the pods. Returns the exit code if nothing may be started.
    async fn check_pods(
        &self,
        node: &Kubelet,
        manifests: &mut Manifests,
        interrupts: &mut Interrupts,
    ) -> Option<ExitCode> {
        for found in &manifests.pods {
            let errors = tokio::select! {
                errors = self.preflight(node, found) => errors,
                signal = interrupts.next() => {
                    err("nothing was started");
                    return Some(ExitCode::from(128 + signal));
                }
            };
            for error in errors {
                manifests.errors.push(found.problem(&error.field, error.message));
            }
        }
        if !manifests.errors.is_empty() {
            return Some(report_errors(manifests));
        }

        check::report(manifests);
        None
    }

    async fn watch(&self, session: Session<'_>, environment: Environment<'_>) -> Outcome {
        let (sender, changes) = unbounded_channel();
        let watcher = Watcher::new(environment, &self.sources, &self.images, sender);
        tokio::select! {
            outcome = session.watch(changes) => outcome,
            never = watcher.run() => match never {},
        }
    }

    fn node(
        &self,
        data: &Path,
        references: Arc<MemoryReferences>,
        file: &Configuration,
        debugging: Debugging,
        exits: UnboundedSender<Exit>,
    ) -> Result<Kubelet> {
        let mut config = KubeletConfig {
            cache_dir: self.cache_dir.clone().or_else(default_cache_dir),
            images: ImageTable::new(self.images.clone()),
            images_config: ImagesConfig { compiler: compile::compiler(file), ..ImagesConfig::default() },
            devices: file.husk.devices.peripherals(),
            references,
            limits: NodeLimits {
                crash_loop: BackoffConfig::standard(self.max_container_restart_period.map(|span| span.0)),
                ..NodeLimits::default()
            },
            network: file.network(),
            debugging: Some(debugging),
            on_exit: Some(Arc::new(move |exit| drop(exits.send(exit)))),
            ..KubeletConfig::new(data.to_owned(), "husk")
        };

        match Kubelet::start(config.clone(), None) {
            // An unusable cache is not fatal unless the user specified it.
            Err(error @ KubeletError::Engine(EngineError::Cache(_))) if self.cache_dir.is_none() => {
                config.cache_dir = None;
                let node = Kubelet::start(config, None)?;
                let warning = style::yellow("warning");
                err(format_args!(
                    "{warning}: {error}; continuing without a cache, so modules are compiled on each run"
                ));
                Ok(node)
            }
            started => Ok(started?),
        }
    }

    /// Runs the preflight check. The first compilation takes seconds, so a notice is printed to show that husk is not
    /// stuck.
    async fn preflight(&self, node: &Kubelet, found: &ManifestPod) -> Vec<PreflightError> {
        let mut preflight = pin!(node.preflight(&found.pod, &found.base));
        tokio::select! {
            errors = &mut preflight => return errors,
            () = tokio::time::sleep(SLOW_PREFLIGHT) => {}
        }
        if !matches!(self.output, Some(Output::Json | Output::Raw)) || std::io::stderr().is_terminal() {
            let cache_dir = self.cache_dir.clone().or_else(default_cache_dir);
            let once = cache_dir.map(|dir| format!(" (once; cached in {})", dir.display())).unwrap_or_default();
            err(format_args!("compiling {}{once}", found.images().join(", ")));
        }
        preflight.await
    }

    fn reporter(&self, node: &Kubelet, pods: &[ManifestPod]) -> Result<Box<dyn Reporter>> {
        let terminal = std::io::stdout().is_terminal() && std::io::stdin().is_terminal();
        let output = match self.output {
            Some(output) => output,
            None if terminal => match Live::new(pods, node.epoch()) {
                Ok(live) => return Ok(Box::new(live)),
                // The terminal does not report its cursor position.
                Err(_) => Output::Lines,
            },
            None => Output::Lines,
        };
        Ok(match output {
            Output::Live => Box::new(
                Live::new(pods, node.epoch()).context("this terminal does not support the live view: use -o lines")?,
            ),
            Output::Lines => Box::new(lines::Lines::new(pods.len())),
            Output::Raw => Box::new(raw::Raw),
            Output::Json => Box::new(json::Json::new(node.epoch())?),
        })
    }
}

/// Moves the objects that pods refer to from the manifests into `references`.
fn install_references(references: &MemoryReferences, manifests: &mut Manifests, data_dir: &Path) {
    manifests.config_maps.drain(..).for_each(|object| references.put_config_map(object));
    manifests.secrets.drain(..).for_each(|object| references.put_secret(object));
    references.set_claims(&manifests.claims, data_dir);
    references.set_network_objects(std::mem::take(&mut manifests.network));
}

/// Stops the node and writes the profile. Returns the exit code of the run.
async fn shut_down(node: Kubelet, profile: Option<&Profile>, mut outcome: Outcome) -> ExitCode {
    let stopped = node.shutdown().await.map_err(anyhow::Error::from);
    let written = profile.map_or(Ok(()), |profile| profile.write().map(err));
    for error in [stopped, written].into_iter().filter_map(Result::err) {
        err(format_args!("error: {error:#}"));
        outcome = Outcome::Lost;
    }

    match outcome {
        Outcome::Succeeded => ExitCode::SUCCESS,
        Outcome::Failed => ExitCode::FAILURE,
        Outcome::TimedOut => ExitCode::from(TIMED_OUT),
        Outcome::Lost => ExitCode::from(INTERNAL),
    }
}

fn report_errors(manifests: &Manifests) -> ExitCode {
    check::report(manifests);
    err("nothing was started");
    ExitCode::from(BAD_INPUT)
}

fn restart_period(text: &str) -> Result<HumanDuration, String> {
    let span: HumanDuration = text.parse()?;
    if (HumanDuration::secs(1)..=HumanDuration::secs(300)).contains(&span) {
        return Ok(span);
    }
    Err("must be from 1s to 300s".into())
}
