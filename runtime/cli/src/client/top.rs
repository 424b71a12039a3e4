//! `husk top`: shows the resource usage of pods and the node, if the agent collects metrics.

use clap::{Args, Subcommand};
use husk_core::quantity::Quantity;
use serde_json::Value;

use super::connection::{ApiRequest, Connection};
use super::failure::Failure;
use super::output::{name_of, text};
use super::query::{Query, encoded};
use super::resource_args::no_resources_in;
use super::resources::items;
use super::table::{Columns, cell};
use super::target::Namespace;

const METRICS: &str = "/apis/metrics.k8s.io/v1beta1";
const MEBI: i128 = 1 << 20;

/// Arguments of `husk top`.
#[derive(Args, Debug)]
pub(crate) struct Top {
    #[command(subcommand)]
    what: TopCommand,
}

#[derive(Subcommand, Debug)]
enum TopCommand {
    /// Show the CPU and memory usage of pods
    #[command(visible_alias = "pods", alias = "po")]
    Pod {
        /// Pod name (default: all pods in the namespace)
        name: Option<String>,
        /// Show each container separately
        #[arg(long)]
        containers: bool,
        /// Label selector
        #[arg(short = 'l', long, value_name = "LABELS")]
        selector: Option<String>,
        #[command(flatten)]
        namespace: Namespace,
        /// Show pods in all namespaces
        #[arg(short = 'A', long)]
        all_namespaces: bool,
        /// Omit the table header
        #[arg(long)]
        no_headers: bool,
        #[command(flatten)]
        connection: Connection,
    },
    /// Show the CPU and memory usage of the node
    #[command(visible_alias = "nodes", alias = "no")]
    Node {
        /// Node name
        name: Option<String>,
        /// Omit the table header
        #[arg(long)]
        no_headers: bool,
        #[command(flatten)]
        connection: Connection,
    },
}

/// Turns a 404 for the metrics API itself, rather than for a named object, into a clearer error.
fn explain_missing_api(error: Failure) -> Failure {
    match error {
        Failure::Server(status) if status.code == 404 && status.name.is_empty() => {
            Failure::other("Metrics API not available: this agent does not collect pod metrics")
        }
        error => error,
    }
}

impl Top {
    /// Prints the usage table.
    pub(crate) async fn run(self) -> Result<(), Failure> {
        match self.what {
            TopCommand::Pod { name, containers, selector, namespace, all_namespaces, no_headers, connection } => {
                let agent = connection.agent();
                let scope = match all_namespaces {
                    true => format!("{METRICS}/pods"),
                    false => format!("{METRICS}/namespaces/{}/pods", encoded(namespace.name())),
                };
                let path = name.as_deref().map_or_else(|| scope.clone(), |name| format!("{scope}/{}", encoded(name)));
                let request = ApiRequest::get(path).query(Query::default().maybe("labelSelector", selector));
                let response = agent.json(request).await.map_err(explain_missing_api)?;
                let pods = if name.is_some() { std::slice::from_ref(&response) } else { items(&response["items"]) };
                if pods.is_empty() {
                    crate::out::err(format_args!("{}", no_resources_in((!all_namespaces).then(|| namespace.name()))));
                    return Ok(());
                }
                let mut header = vec!["NAMESPACE", "POD", "NAME", "CPU(cores)", "MEMORY(bytes)"];
                header.retain(|column| match *column {
                    "NAMESPACE" => all_namespaces,
                    "POD" => containers,
                    _ => true,
                });
                let mut rows: Vec<Vec<String>> = Vec::new();
                if !no_headers {
                    rows.push(header.into_iter().map(str::to_owned).collect());
                }
                for pod in pods {
                    let namespace = all_namespaces.then(|| cell(text(&pod["metadata"]["namespace"])));
                    let list = items(&pod["containers"]);
                    if containers {
                        for container in list {
                            let mut row: Vec<String> = namespace.iter().cloned().collect();
                            row.extend([cell(name_of(pod)), cell(text(&container["name"]))]);
                            row.extend(usage([&container["usage"]]));
                            rows.push(row);
                        }
                    } else {
                        let mut row: Vec<String> = namespace.into_iter().collect();
                        row.push(cell(name_of(pod)));
                        row.extend(usage(list.iter().map(|container| &container["usage"])));
                        rows.push(row);
                    }
                }
                Columns::default().write(&rows)
            }
            TopCommand::Node { name, no_headers, connection } => {
                let agent = connection.agent();
                let path = name
                    .as_deref()
                    .map_or_else(|| format!("{METRICS}/nodes"), |name| format!("{METRICS}/nodes/{}", encoded(name)));
                let response = agent.json(ApiRequest::get(path)).await.map_err(explain_missing_api)?;
                let nodes = if name.is_some() { std::slice::from_ref(&response) } else { items(&response["items"]) };
                let mut rows: Vec<Vec<String>> = Vec::new();
                if !no_headers {
                    let header = ["NAME", "CPU(cores)", "CPU(%)", "MEMORY(bytes)", "MEMORY(%)"];
                    rows.push(header.map(str::to_owned).to_vec());
                }
                for metrics in nodes {
                    let node =
                        agent.json(ApiRequest::get(format!("/api/v1/nodes/{}", encoded(name_of(metrics))))).await?;
                    let [cpu, memory] = usage([&metrics["usage"]]);
                    let share =
                        |resource: &str| share(&metrics["usage"][resource], &node["status"]["allocatable"][resource]);
                    rows.push(vec![cell(name_of(metrics)), cpu, share("cpu"), memory, share("memory")]);
                }
                Columns::default().write(&rows)
            }
        }
    }
}

fn milli(quantity: &Value) -> i128 {
    Quantity::parse(text(quantity)).map(|quantity| quantity.milli_value().into()).unwrap_or_default()
}

/// Sums CPU and memory usage and formats them like `kubectl top`.
fn usage<'a>(usages: impl IntoIterator<Item = &'a Value>) -> [String; 2] {
    let (mut cpu, mut memory) = (0, 0);
    for usage in usages {
        cpu += milli(&usage["cpu"]);
        memory += milli(&usage["memory"]);
    }
    // Use Ki below 1 MiB; otherwise every value on a microcontroller would be 0Mi.
    let memory = match memory / 1000 {
        bytes @ 1..MEBI => format!("{}Ki", (bytes + 1023) / 1024),
        bytes => format!("{}Mi", bytes / MEBI),
    };
    [format!("{cpu}m"), memory]
}

fn share(used: &Value, capacity: &Value) -> String {
    match milli(capacity) {
        0 => "<unknown>".into(),
        capacity => format!("{}%", milli(used) * 100 / capacity),
    }
}
