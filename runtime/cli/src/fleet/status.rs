//! `husk fleet status`.

use std::collections::BTreeSet;
use std::process::ExitCode;

use anyhow::{Context as _, Result};
use clap::{Args, ValueEnum};
use husk_cluster::Client;
use husk_update::Phase;
use serde::Serialize;

use super::node::{Node, Readiness, Selection};
use super::report::SettingsPhase;
use super::workloads::{Inventory, Summary, Workload};
use crate::cells::columns;
use crate::out::{err, out, printable};

/// Arguments of `husk fleet status`.
#[derive(Args)]
pub(super) struct Status {
    #[command(flatten)]
    selection: Selection,
    /// Output format
    #[arg(short, long, value_enum, value_name = "FORMAT", default_value = "table")]
    output: Output,
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Output {
    /// One line per node
    Table,
    /// Also the phase of the system update, the trusted keys and the CAs
    Wide,
    /// One line per workload of each node, with the version that runs and the reason
    Workloads,
    /// A list of objects
    Json,
}

/// The description of a node. `-o json` prints all of it.
#[derive(Serialize)]
struct Row {
    name: String,
    /// The state of the node itself.
    status: Readiness,
    /// The state of the node together with its system, its settings and its workloads.
    summary: Summary,
    board: Option<String>,
    version: String,
    update: Option<Phase>,
    settings: Option<u64>,
    keys: Option<Vec<String>>,
    authorities: Option<Vec<String>>,
    issuer: Option<String>,
    runs: Vec<String>,
    workloads: Vec<Workload>,
    problems: Vec<String>,
}

impl Status {
    pub(super) async fn run(self, client: &Client) -> Result<ExitCode> {
        let nodes = self.selection.list(client).await.context("cannot list the nodes")?;
        let inventory = Inventory::read(client, &nodes).await.context("cannot list the workloads")?;
        let rows = Vec::from_iter(nodes.iter().map(|node| Row::new(node, inventory.workloads(node), self.output)));

        match self.output {
            // The conversion sorts the keys.
            Output::Json => out(serde_json::to_string_pretty(&serde_json::to_value(&rows)?)?),
            _ if rows.is_empty() => err("No Husk nodes found"),
            Output::Table => print("NAME STATUS BOARD VERSION SETTINGS RUNS PROBLEMS", rows.iter().map(Row::cells)),
            Output::Wide => print(
                "NAME STATUS BOARD VERSION UPDATE SETTINGS KEYS AUTHORITIES ISSUER RUNS PROBLEMS",
                rows.iter().map(Row::wide_cells),
            ),
            Output::Workloads => print(
                "NODE NAMESPACE WORKLOAD REVISION IMAGES READY STATE REASON",
                rows.iter().flat_map(|row| &row.workloads).map(Workload::cells),
            ),
        }
        Ok(ExitCode::SUCCESS)
    }
}

impl Row {
    fn new(node: &Node, workloads: Vec<Workload>, output: Output) -> Self {
        let system = node.system();
        let report = node.report();
        let runs = BTreeSet::from_iter(workloads.iter().flat_map(Workload::versions));

        let mut problems = problems(node);
        let describe = if output == Output::Table { Workload::cause } else { Workload::problem };
        problems.extend(workloads.iter().filter_map(describe));

        Self {
            name: node.name().into(),
            status: node.readiness(),
            summary: summary(node, &workloads),
            board: system.as_ref().map(|system| system.board.clone()),
            version: system.as_ref().map_or_else(|| node.agent_version().into(), |system| system.version.to_string()),
            update: system.as_ref().map(|system| system.phase),
            settings: node.settings().version,
            keys: report.and_then(|report| report.keys.clone()),
            authorities: report.and_then(|report| report.authorities.clone()),
            issuer: report.and_then(|report| report.issuer.clone()),
            runs: runs.into_iter().map(String::from).collect(),
            workloads,
            problems,
        }
    }

    fn cells(&self) -> [String; 7] {
        let [name, _, board, version, _, settings, _, _, _, runs, problems] = self.wide_cells();
        [name, format!("{:?}", self.summary), board, version, settings, runs, problems]
    }

    fn wide_cells(&self) -> [String; 11] {
        let status = match (self.status, self.summary) {
            (Readiness::Ready, Summary::Failing) => format!("{:?}", self.summary),
            (readiness, _) => format!("{readiness:?}"),
        };

        [
            self.name.clone(),
            status,
            self.board.clone().unwrap_or_default(),
            self.version.clone(),
            self.update.map(|phase| phase.to_string()).unwrap_or_default(),
            self.settings.map(|version| version.to_string()).unwrap_or_default(),
            self.keys.as_deref().unwrap_or_default().join(", "),
            self.authorities.as_deref().unwrap_or_default().join(", "),
            self.issuer.clone().unwrap_or_default(),
            self.runs.join(", "),
            self.problems.join(", "),
        ]
    }
}

/// Prints a table. Spaces separate the names in `heading`.
fn print<const N: usize>(heading: &str, rows: impl Iterator<Item = [String; N]>) {
    let mut names = heading.split(' ').map(String::from);
    let heading = std::array::from_fn(|_| names.next().unwrap_or_default());
    let cell = |text: String| if text.is_empty() { "-".to_owned() } else { printable(&text).replace('\n', " ") };

    let lines = Vec::from_iter(std::iter::once(heading).chain(rows.map(|row| row.map(cell))));
    out(columns(&lines).trim_end());
}

fn summary(node: &Node, workloads: &[Workload]) -> Summary {
    let own = match node.readiness() {
        Readiness::Ready => Summary::Ready,
        Readiness::NotReady => Summary::Failing,
        Readiness::Offline => Summary::Offline,
    };
    let system = match node.system().map(|system| system.phase) {
        None | Some(Phase::Idle | Phase::Committed) => Summary::Ready,
        Some(Phase::Failed | Phase::RolledBack) => Summary::Reverted,
        Some(_) => Summary::Updating,
    };
    let settings = match node.settings().phase {
        SettingsPhase::Reverted | SettingsPhase::Refused => Summary::Reverted,
        SettingsPhase::Trial | SettingsPhase::Waiting => Summary::Updating,
        SettingsPhase::Committed | SettingsPhase::Unknown => Summary::Ready,
    };

    workloads.iter().map(Workload::summary).chain([system, settings]).fold(own, Ord::max)
}

/// Returns the problems of a node's conditions, its system update and its settings.
fn problems(node: &Node) -> Vec<String> {
    let conditions = node.view().status().conditions().filter(|it| it.type_() != "Ready" && it.status() == "True");
    let mut problems = Vec::from_iter(conditions.map(|it| it.type_().to_owned()));

    let failed = node.system().filter(|system| matches!(system.phase, Phase::Failed | Phase::RolledBack));
    problems.extend(failed.and_then(|system| system.message).map(|message| format!("update: {message}")));

    let settings = node.settings();
    problems.extend(settings.message.map(|message| format!("settings {:?}: {message}", settings.phase)));
    problems
}

#[cfg(test)]
mod tests {
    use husk_api::replica::DEVICE;
    use husk_api::trial::HELD_PODS;
    use serde_json::{Value, json};

    use super::*;

    fn row(annotations: &Value) -> Row {
        let node = Node::sample("True").with(&json!({"metadata": {"annotations": annotations}}));
        Row::new(&node, Inventory::default().workloads(&node), Output::Json)
    }

    #[test]
    fn json_has_the_released_fields() {
        let settings = json!({"version": 2, "phase": "Refused", "message": "unsigned"});
        let report = json!({"keys": ["a"], "issuer": null, "settings": settings, "later": 1});

        assert_eq!(
            json!(row(&json!({DEVICE: report.to_string()}))),
            json!({
                "name": "pump", "status": "Ready", "summary": "Reverted", "board": null, "version": "0.6.0",
                "update": null, "settings": 2, "keys": ["a"], "authorities": null, "issuer": null, "runs": [],
                "workloads": [], "problems": ["settings Refused: unsigned"],
            })
        );
    }

    #[test]
    fn both_tables_show_a_failing_duty() {
        let held = json!([{"kind": "DaemonSet", "name": "meter", "ready": true, "duties": "broker fails"}]);
        let row = row(&json!({HELD_PODS: held.to_string()}));

        for line in [row.cells().join(" "), row.wide_cells().join(" ")] {
            assert!(["pump Failing", "daemonset/meter", "broker fails"].iter().all(|it| line.contains(it)), "{line}");
        }
    }
}
