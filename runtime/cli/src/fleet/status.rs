//! `husk fleet status`.

use std::collections::BTreeSet;
use std::process::ExitCode;

use anyhow::{Context as _, Result};
use clap::{Args, ValueEnum};
use husk_api::internal::json::{items, text, texts};
use husk_cluster::Client;
use husk_update::Phase;
use serde_json::{Value, json};

use super::node::{Node, Selection};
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

impl Status {
    pub(super) async fn run(self, client: &Client) -> Result<ExitCode> {
        let nodes = self.selection.list(client).await.context("cannot list the nodes")?;
        let inventory = Inventory::read(client, &nodes).await.context("cannot list the workloads")?;
        let rows: Vec<Value> =
            nodes.iter().map(|node| describe(node, &inventory.workloads(node), self.output)).collect();

        match self.output {
            Output::Json => out(serde_json::to_string_pretty(&rows)?),
            _ if rows.is_empty() => err("No Husk nodes found"),
            Output::Table => print(&rows, ["name", "status", "board", "version", "settings", "runs", "problems"]),
            Output::Workloads => {
                let workloads: Vec<Value> = rows.iter().flat_map(|row| items(&row["workloads"])).cloned().collect();
                print(&workloads, ["node", "namespace", "workload", "revision", "images", "ready", "state", "reason"]);
            }
            Output::Wide => {
                print(
                    &rows,
                    [
                        "name",
                        "status",
                        "board",
                        "version",
                        "update",
                        "settings",
                        "keys",
                        "authorities",
                        "issuer",
                        "runs",
                        "problems",
                    ],
                );
            }
        }
        Ok(ExitCode::SUCCESS)
    }
}

fn print<const N: usize>(rows: &[Value], fields: [&str; N]) {
    let cell = |value: &Value| {
        let cell = match value {
            Value::Array(_) => texts(value).join(", "),
            Value::Number(_) | Value::Bool(_) => value.to_string(),
            _ => text(value).to_owned(),
        };
        if cell.is_empty() { "-".to_owned() } else { printable(&cell).replace('\n', " ") }
    };

    let lines = rows.iter().map(|row| fields.map(|field| cell(&row[field])));
    out(columns(&Vec::from_iter([fields.map(str::to_uppercase)].into_iter().chain(lines))).trim_end());
}

fn summary(node: &Node, workloads: &[Workload]) -> Summary {
    let own = match node.readiness() {
        "True" => Summary::Ready,
        "False" => Summary::Failing,
        _ => Summary::Offline,
    };
    let system = match node.system().map(|system| system.phase) {
        None | Some(Phase::Idle | Phase::Committed) => Summary::Ready,
        Some(Phase::Failed | Phase::RolledBack) => Summary::Reverted,
        Some(_) => Summary::Updating,
    };
    let settings = match text(&node.report()["settings"]["phase"]) {
        "Reverted" | "Refused" => Summary::Reverted,
        "Trial" | "Waiting" => Summary::Updating,
        _ => Summary::Ready,
    };

    workloads.iter().map(Workload::summary).chain([system, settings]).fold(own, Ord::max)
}

fn describe(node: &Node, workloads: &[Workload], output: Output) -> Value {
    let system = node.system();
    let report = node.report();
    let status = match node.readiness() {
        "True" => "Ready",
        "False" => "NotReady",
        _ => "Offline",
    };

    let is_problem = |condition: &&Value| condition["type"] != "Ready" && condition["status"] == "True";
    let mut problems: Vec<String> =
        node.conditions().iter().filter(is_problem).map(|it| text(&it["type"]).to_owned()).collect();
    let failed = system.as_ref().filter(|system| matches!(system.phase, Phase::Failed | Phase::RolledBack));
    problems.extend(failed.and_then(|system| system.message.as_ref()).map(|message| format!("update: {message}")));
    let settings = &report["settings"];
    problems.extend(
        settings["message"].as_str().map(|message| format!("settings {}: {message}", text(&settings["phase"]))),
    );

    let is_brief = output == Output::Table;
    problems.extend(workloads.iter().filter_map(if is_brief { Workload::cause } else { Workload::problem }));

    let agent = text(&node.0["status"]["nodeInfo"]["containerRuntimeVersion"]).trim_start_matches("husk://");
    json!({
        "name": node.name(),
        "status": if is_brief { json!(summary(node, workloads)) } else { json!(status) },
        "board": system.as_ref().map(|system| &system.board),
        "version": system.as_ref().map_or_else(|| agent.to_owned(), |system| system.version.to_string()),
        "update": system.as_ref().map(|system| system.phase),
        "settings": settings["version"],
        "keys": report["keys"],
        "authorities": report["authorities"],
        "issuer": report["issuer"],
        "runs": BTreeSet::from_iter(workloads.iter().flat_map(Workload::versions)),
        "workloads": workloads,
        "problems": problems,
    })
}
