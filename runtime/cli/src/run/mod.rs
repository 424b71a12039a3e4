//! `husk run`: runs pods in the foreground until they have all finished.

mod data;
mod interrupts;
mod json;
mod lines;
mod live;
mod printer;
mod reporter;
mod session;

use std::io::IsTerminal;
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use clap::{Args, ValueEnum};
use husk_agent::internal::PeripheralSettings;
use husk_agent::{AgentConfiguration, LocalNode};
use husk_api::k8s::PodSpec;
use husk_core::backoff::BackoffConfig;
use husk_core::duration::HumanDuration;
use husk_engine::EngineError;
use husk_images::{ImageTable, ImagesConfig};
use husk_node::{KubeletConfig, KubeletError, MemoryReferences, NodeLimits, PreflightError};

use self::data::DataDir;
use self::interrupts::Interrupts;
use self::live::Live;
use self::printer::Printer;
use self::reporter::Reporter;
use self::session::{Outcome, Session};
use crate::cache_dir::default_cache_dir;
use crate::manifest::{self, ManifestPod, Manifests};
use crate::out::err;
use crate::{BAD_INPUT, INTERNAL, check, compile, style};

/// Exit code after a timeout, as in `timeout(1)`.
const TIMED_OUT: u8 = 124;
/// A preflight check that takes longer than this is assumed to be compiling.
const SLOW_PREFLIGHT: Duration = Duration::from_millis(500);

/// Arguments of `husk run`.
#[derive(Args)]
pub(crate) struct Run {
    /// Manifests with Pods or workloads (Job, Deployment, …), and their ConfigMaps, Secrets, claims, Services and
    /// NetworkPolicies; `-` reads standard input
    #[arg(required = true, value_name = "FILE")]
    files: Vec<PathBuf>,
    /// Map an image name to a .wasm file or to a directory that contains one; may override a well-known name
    #[arg(short, long = "image", value_name = "NAME=PATH", value_parser = crate::alias::parse)]
    images: Vec<(String, PathBuf)>,
    /// Agent configuration file, read for `husk.devices`, `husk.network` and `resolvConf`
    #[arg(long, value_name = "FILE", env = "HUSK_CONFIG")]
    config: Option<PathBuf>,
    /// Delete the pods after this time, such as 90s or 1h, and exit with 124
    #[arg(short, long, value_name = "TIME")]
    timeout: Option<HumanDuration>,
    /// Output format (default: live on a terminal, otherwise lines)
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
}

impl Run {
    /// Runs the pods. The exit code reflects their outcome.
    pub(crate) fn run(self) -> Result<ExitCode> {
        let mut manifests = manifest::read_for_run(&self.files);
        if !manifests.errors.is_empty() {
            return Ok(report_errors(&manifests));
        }
        if manifests.pods.is_empty() {
            check::report(&manifests);
            err("the manifests define no pod, so there is nothing to run");
            return Ok(ExitCode::SUCCESS);
        }
        manifests.pods.iter_mut().filter_map(|found| found.pod.spec.as_mut()).for_each(remove_placement);
        let (file, lines) = self.config.as_deref().map(crate::config::read_with_lines).transpose()?.unwrap_or_default();
        if let Err(error) = manifests.network.allocate(file.network().service_range) {
            err(format_args!("{}: {error}", style::red("error")));
            return Ok(report_errors(&manifests));
        }
        let runtime = tokio::runtime::Runtime::new().context("cannot start the async runtime")?;
        runtime.block_on(async {
            let mut interrupts = Interrupts::catch();
            let data = DataDir::new(self.data_dir.clone())?;
            let references = MemoryReferences::default();
            manifests.config_maps.drain(..).for_each(|object| references.put_config_map(object));
            manifests.secrets.drain(..).for_each(|object| references.put_secret(object));
            references.set_claims(&manifests.claims, data.path());
            references.set_network_objects(std::mem::take(&mut manifests.network));
            let node = self.node(data.path(), references, &file, &lines)?;
            for found in &manifests.pods {
                let errors = tokio::select! {
                    errors = self.preflight(&node, found) => errors,
                    signal = interrupts.next() => {
                        err("nothing was started");
                        return Ok(ExitCode::from(128 + signal));
                    }
                };
                for error in errors {
                    manifests.errors.push(found.problem(&error.field, error.message));
                }
            }
            if !manifests.errors.is_empty() {
                return Ok(report_errors(&manifests));
            }
            check::report(&manifests);
            let reporter = self.reporter(&node, &manifests.pods)?;
            let printer = Printer::start(reporter).context("cannot start the output thread")?;
            let session = Session::start(node, manifests.pods, printer, interrupts, self.timeout);
            Ok(match session.finish().await {
                Outcome::Succeeded => ExitCode::SUCCESS,
                Outcome::Failed => ExitCode::FAILURE,
                Outcome::TimedOut => ExitCode::from(TIMED_OUT),
                Outcome::Lost => ExitCode::from(INTERNAL),
            })
        })
    }

    fn node(
        &self,
        data: &Path,
        references: MemoryReferences,
        file: &AgentConfiguration,
        lines: &PeripheralSettings,
    ) -> Result<LocalNode> {
        let config = KubeletConfig {
            data_dir: data.to_owned(),
            cache_dir: self.cache_dir.clone().or_else(default_cache_dir),
            images: ImageTable::new(self.images.clone()),
            images_config: ImagesConfig {
                compiler: compile::compiler(&AgentConfiguration::default()),
                ..ImagesConfig::default()
            },
            devices: lines.peripherals(file),
            references: Arc::new(references),
            node_name: "husk".into(),
            limits: NodeLimits {
                crash_loop: BackoffConfig::standard(self.max_container_restart_period.map(|span| span.0)),
                ..NodeLimits::default()
            },
        };
        match LocalNode::start_with(config.clone(), file.network(), None) {
            // An unusable cache is not fatal unless the user specified it.
            Err(error @ KubeletError::Engine(EngineError::Cache(_)))
                if self.cache_dir.is_none() && config.cache_dir.is_some() =>
            {
                let node = LocalNode::start_with(KubeletConfig { cache_dir: None, ..config }, file.network(), None)?;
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
    async fn preflight(&self, node: &LocalNode, found: &ManifestPod) -> Vec<PreflightError> {
        let mut preflight = pin!(node.preflight(&found.pod, &found.base));
        tokio::select! {
            errors = &mut preflight => return errors,
            () = tokio::time::sleep(SLOW_PREFLIGHT) => {}
        }
        if self.output != Some(Output::Json) || std::io::stderr().is_terminal() {
            let cache_dir = self.cache_dir.clone().or_else(default_cache_dir);
            let once = cache_dir.map(|dir| format!(" (once; cached in {})", dir.display())).unwrap_or_default();
            err(format_args!("compiling {}{once}", found.images().join(", ")));
        }
        preflight.await
    }

    fn reporter(&self, node: &LocalNode, pods: &[ManifestPod]) -> Result<Box<dyn Reporter>> {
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
            Output::Json => Box::new(json::Json::new(node.epoch())?),
        })
    }
}

/// Removes the constraints that would keep a pod pending forever: a run has no node labels and no pod groups, and no
/// client can remove a scheduling gate. The manifest reader warns about each of these fields.
fn remove_placement(spec: &mut PodSpec) {
    spec.affinity = None;
    spec.node_selector = None;
    spec.scheduling_gates = None;
    spec.scheduling_group = None;
    spec.topology_spread_constraints = None;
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
