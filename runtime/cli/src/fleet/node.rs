//! A Node of the cluster, as `husk fleet` reads it.

use clap::Args;
use husk_api::internal::json::{items, text};
use husk_api::internal::trial::HELD_PODS;
use husk_api::replica::DEVICE;
use husk_api::system_update::STATUS;
use husk_cluster::{Client, Error, encode};
use husk_update::Status;
use serde_json::Value;

use crate::cluster_admin::list;

/// The label of every Husk node.
const RUNTIME: &str = "husk.dev/runtime";

/// The flag that selects nodes.
#[derive(Args)]
pub(super) struct Selection {
    /// Only the nodes with these labels, such as site=north
    #[arg(short = 'l', long, value_name = "SELECTOR")]
    selector: Option<String>,
}

impl Selection {
    /// Returns the selected nodes, sorted by name.
    pub(super) async fn list(&self, client: &Client) -> Result<Vec<Node>, Error> {
        let selector = self
            .selector
            .as_deref()
            .filter(|own| !own.is_empty())
            .map_or(RUNTIME.into(), |own| format!("{RUNTIME},{own}"));
        let mut nodes = list(client, "/api/v1/nodes", &selector, |node| Some(Node(node))).await?;

        if nodes.is_empty() {
            nodes.extend(Node::standalone(client, self.selector.as_deref().unwrap_or_default()).await?);
        }
        Ok(nodes)
    }
}

pub(super) struct Node(pub(super) Value);

impl Node {
    /// Returns the Node if the client is connected to an agent's own API, where it has a report but not the label.
    pub(super) async fn standalone(client: &Client, selector: &str) -> Result<Option<Self>, Error> {
        let page = client.get(&format!("/api/v1/nodes?limit=1&labelSelector={}", encode(selector))).await?;
        let node = Self(page["items"][0].clone());

        // Only a report to a cluster names the run of the agent.
        let report = node.report();
        Ok((report.is_object() && report["run"].is_null()).then_some(node))
    }

    pub(super) fn name(&self) -> &str {
        text(&self.0["metadata"]["name"])
    }

    pub(super) fn annotation(&self, key: &str) -> Option<&str> {
        self.0["metadata"]["annotations"][key].as_str()
    }

    pub(super) fn conditions(&self) -> &[Value] {
        items(&self.0["status"]["conditions"])
    }

    /// Returns the status of the condition `Ready`, which is `Unknown` for a node that the cluster does not hear from.
    pub(super) fn readiness(&self) -> &str {
        self.conditions().iter().find(|it| it["type"] == "Ready").map_or("Unknown", |ready| text(&ready["status"]))
    }

    pub(super) fn is_online(&self) -> bool {
        self.readiness() != "Unknown"
    }

    pub(super) fn is_ready(&self) -> bool {
        self.readiness() == "True"
    }

    /// Returns the node's descriptions of the pods that it runs although the cluster has deleted them.
    pub(super) fn held_pods(&self) -> Vec<Value> {
        self.annotation(HELD_PODS).and_then(|list| serde_json::from_str(list).ok()).unwrap_or_default()
    }

    /// Returns the state of the system, if the node is a board with slots.
    pub(super) fn system(&self) -> Option<Status> {
        serde_json::from_str(self.annotation(STATUS)?).ok()
    }

    /// Returns the node's keys, CAs and settings, or null if its agent is too old to report them.
    pub(super) fn report(&self) -> Value {
        self.annotation(DEVICE).and_then(|report| serde_json::from_str(report).ok()).unwrap_or_default()
    }
}
