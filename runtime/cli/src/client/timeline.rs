//! `husk timeline`: shows the recorded history of a pod.

use std::path::PathBuf;

use clap::Args;
use husk_core::duration::HumanDuration;
use husk_timeline::{Document, Timeline};

use super::connection::{ApiRequest, Connection};
use super::duration::DurationArg;
use super::exec::path;
use super::failure::Failure;
use super::output;
use super::pod_choice::pod_named;
use super::query::Query;
use super::target::Namespace;
use crate::timeline::clock::local;
use crate::timeline::{Output, svg, table};

/// Arguments of `husk timeline`.
#[derive(Args, Debug)]
pub(crate) struct TimelineArgs {
    /// The pod: `web` or `pod/web`; it may already be deleted. `deployment/web` selects one of a workload
    #[arg(value_name = "POD")]
    pod: String,
    /// Show the previous pod of this name
    #[arg(short, long)]
    previous: bool,
    /// Show only changes newer than this duration, such as 5m
    #[arg(long, value_name = "TIME")]
    since: Option<DurationArg>,
    /// Write an SVG diagram with one lane per container
    #[arg(long, value_name = "FILE")]
    svg: Option<PathBuf>,
    /// Output format
    #[arg(short, long, value_enum, default_value_t = Output::Table, value_name = "FORMAT")]
    output: Output,
    #[command(flatten)]
    namespace: Namespace,
    #[command(flatten)]
    connection: Connection,
}

impl TimelineArgs {
    /// Prints the timeline and writes the diagram.
    pub(crate) async fn run(self) -> Result<(), Failure> {
        let agent = self.connection.agent();
        let name = pod_named(&agent, self.namespace.name(), &self.pod).await?;
        let query = Query::default().flag("previous", self.previous);
        let document = agent.json(ApiRequest::get(path(self.namespace.name(), &name, "timeline")).query(query)).await?;
        let document: Document = serde_json::from_value(document).map_err(Failure::other)?;
        let mut timeline = document.timeline().map_err(Failure::other)?;
        if let Some(since) = self.since {
            let ago =
                since.or_forever().ok_or_else(|| Failure::other("--since needs a positive duration, such as 5m"))?;
            let end = timeline.over.unwrap_or(timeline.end);
            timeline = timeline.since(husk_core::Instant::ZERO + end.since_epoch().saturating_sub(ago));
        }
        match self.output {
            Output::Table => output::line(table::table(&timeline).trim_end_matches('\n'))?,
            Output::Json => {
                let json = serde_json::to_string_pretty(&Document::of(&timeline)).map_err(Failure::other)?;
                output::line(json)?;
            }
            Output::None => {}
        }
        if let Some(path) = &self.svg {
            let written = std::fs::write(path, svg::draw(&timeline, &subtitle(&timeline)));
            written.map_err(|error| Failure::Other(format!("cannot write the diagram {}: {error}", path.display())))?;
        }
        Ok(())
    }
}

/// Returns the diagram's subtitle.
fn subtitle(timeline: &Timeline) -> String {
    let mut parts = Vec::new();
    parts.extend(timeline.start.map(|start| format!("from {}", local(start))));
    parts.push(format!("{} of real time", HumanDuration(timeline.duration())));
    let restarts: u32 = timeline.lanes.iter().map(|lane| lane.restarts).sum();
    parts.push(format!("{restarts} restart{}", if restarts == 1 { "" } else { "s" }));
    parts.join("  ·  ")
}
