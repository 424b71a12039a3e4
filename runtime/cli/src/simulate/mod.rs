//! `husk simulate`: simulates a pod's lifecycle in virtual time, and shows it as a table and as a diagram.

mod recorders;

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context, Result};
use clap::Args;
use husk_core::duration::HumanDuration;
use husk_sim::play::End;
use husk_sim::{Scenario, Subject};
use husk_timeline::{Document, Timeline};

use self::recorders::Recorders;
use crate::manifest::{self, ManifestPod};
use crate::out::{err, out};
use crate::timeline::{Output, svg, table};
use crate::{BAD_INPUT, INTERNAL, check, style};

/// Simulated time if neither the command line nor the scenario specifies one.
const DEFAULT_UNTIL: HumanDuration = HumanDuration::secs(600);

/// Arguments of `husk simulate`.
#[derive(Args)]
pub(crate) struct Simulate {
    /// Manifest with pods, or with a workload (Job, Deployment, …) whose pod template is used; `-` reads standard input
    #[arg(value_name = "FILE")]
    file: PathBuf,
    /// Scenario file that describes what happens and when (default: nothing fails)
    #[arg(short, long, value_name = "FILE")]
    scenario: Option<PathBuf>,
    /// Maximum virtual time to simulate, such as 90s or 1h
    #[arg(short, long, value_name = "TIME")]
    until: Option<HumanDuration>,
    /// Write an SVG diagram with one lane per container
    #[arg(long, value_name = "FILE")]
    svg: Option<PathBuf>,
    /// Output format
    #[arg(short, long, value_enum, default_value_t = Output::Table, value_name = "FORMAT")]
    output: Output,
}

impl Simulate {
    /// Runs the simulation, prints the timeline and writes the diagram.
    pub(crate) fn run(&self) -> Result<ExitCode> {
        let manifests = manifest::read(std::slice::from_ref(&self.file));
        check::report(&manifests);
        if !manifests.errors.is_empty() {
            return Ok(ExitCode::from(BAD_INPUT));
        }
        if self.svg.is_some() && manifests.pods.len() > 1 {
            let (file, pods) = (self.file.display(), manifests.pods.len());
            err(format_args!("{file}: has {pods} pods, but --svg supports only one"));
            return Ok(ExitCode::from(BAD_INPUT));
        }
        let pods =
            manifests.pods.iter().map(|found| (husk_api::core_meta(&found.pod), husk_api::core_spec(&found.pod)));
        let subjects = Subject::from_pods(pods);
        let scenario = match &self.scenario {
            Some(path) => match Scenario::read_with_warnings(path, &subjects) {
                Ok((scenario, warnings)) => {
                    warnings.iter().for_each(|warning| err(format_args!("{}: {warning}", style::yellow("warning"))));
                    scenario
                }
                Err(error) => {
                    err(format_args!("{}: {error:#}", style::red("error")));
                    return Ok(ExitCode::from(BAD_INPUT));
                }
            },
            None => Scenario::default(),
        };
        let until = self.until.or(scenario.until).unwrap_or(DEFAULT_UNTIL);
        let mut recorders = Recorders::new(&subjects);
        let (end, violation) = match husk_sim::play(&subjects, &scenario, until.0, &mut recorders) {
            Ok(end) => (end, None),
            Err(violation) => (End::Cut(recorders.scenario_time(violation.at)), Some(violation)),
        };
        let timelines = recorders.timelines(end);
        match self.output {
            Output::Table => match timelines.as_slice() {
                [timeline] => out(table::table(timeline).trim_end_matches('\n')),
                several => {
                    let table = |timeline: &Timeline| format!("{}\n{}", timeline.pod, table::table(timeline));
                    out(several.iter().map(table).collect::<Vec<_>>().join("\n").trim_end_matches('\n'));
                }
            },
            Output::Json => match timelines.as_slice() {
                [timeline] => out(serde_json::to_string_pretty(&Document::of(timeline))?),
                several => {
                    let documents: Vec<Document> = several.iter().map(Document::of).collect();
                    out(serde_json::to_string_pretty(&documents)?);
                }
            },
            Output::None => {}
        }
        if let (Some(path), [found], [timeline]) = (&self.svg, manifests.pods.as_slice(), timelines.as_slice()) {
            let picture = svg::draw(timeline, &self.subtitle(found, timeline));
            std::fs::write(path, picture).with_context(|| format!("cannot write the diagram {}", path.display()))?;
        }
        let Some(violation) = violation else { return Ok(ExitCode::SUCCESS) };
        err(format_args!("{}: {violation}", style::red("error")));
        err("this is a bug in Husk: please report it with the manifest and the scenario");
        Ok(ExitCode::from(INTERNAL))
    }

    /// Returns the diagram's subtitle.
    fn subtitle(&self, found: &ManifestPod, timeline: &Timeline) -> String {
        let name = |path: &PathBuf| path.file_name().unwrap_or_default().to_string_lossy().into_owned();
        let policy = found.pod.spec.as_ref().and_then(|spec| spec.restart_policy.clone()).unwrap_or_default();
        let mut parts = vec![name(&self.file), format!("restartPolicy {policy}")];
        if let Some(scenario) = &self.scenario {
            parts[0] = format!("{} with {}", parts[0], name(scenario));
        }
        let end = timeline.duration();
        let end = if end.as_secs() < 10 { end } else { Duration::from_secs_f64(end.as_secs_f64().round()) };
        parts.push(format!("{} of virtual time", HumanDuration(end)));
        parts.join("  ·  ")
    }
}
