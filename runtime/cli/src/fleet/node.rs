//! A Node of the cluster, as `husk fleet` reads it.

use clap::Args;
use husk_api::replica::DEVICE;
use husk_api::system_update::STATUS;
use husk_api::trial::HELD_PODS;
use husk_api::view;
use husk_cluster::{Client, Error, encode};
use husk_update::{Status, Version};
use serde::Serialize;
use serde_json::Value;

use super::report::{Device, HeldPod, Settings};
use crate::cluster_admin::list;

/// The label of every Husk node.
const RUNTIME: &str = "husk.dev/runtime";
/// The first release whose agent reports outdated variables.
const REPORTS_VARIABLES: &str = "0.6.0";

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
        let mut nodes = list(client, "/api/v1/nodes", &selector, |node| Some(Node::new(node))).await?;

        if nodes.is_empty() {
            nodes.extend(Node::standalone(client, self.selector.as_deref().unwrap_or_default()).await?);
        }
        Ok(nodes)
    }
}

pub(super) struct Node {
    json: Value,
    report: Option<Device>,
    held_pods: Vec<HeldPod>,
}

/// The status of a node's condition `Ready`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub(super) enum Readiness {
    Ready,
    NotReady,
    /// The cluster receives no heartbeat from the node.
    Offline,
}

impl Node {
    pub(super) fn new(json: Value) -> Self {
        let annotations = view::meta(&json).annotations();
        let report = annotations.get(DEVICE).and_then(|text| serde_json::from_str(text).ok());
        let held_pods = annotations.get(HELD_PODS).and_then(|text| serde_json::from_str(text).ok());

        Self { json, report, held_pods: held_pods.unwrap_or_default() }
    }

    /// Returns the Node if the client is connected to an agent's own API, where it has a report but not the label.
    pub(super) async fn standalone(client: &Client, selector: &str) -> Result<Option<Self>, Error> {
        let page = client.get(&format!("/api/v1/nodes?limit=1&labelSelector={}", encode(selector))).await?;
        let node = Self::new(page["items"][0].clone());

        Ok(node.report().is_some_and(|report| report.run.is_none()).then_some(node))
    }

    pub(super) fn json(&self) -> &Value {
        &self.json
    }

    pub(super) fn view(&self) -> view::Node<'_> {
        view::Node::new(&self.json)
    }

    pub(super) fn name(&self) -> &str {
        self.view().meta().name()
    }

    pub(super) fn annotation(&self, key: &str) -> Option<&str> {
        self.view().meta().annotations().get(key)
    }

    pub(super) fn agent_version(&self) -> &str {
        self.view().status().node_info().container_runtime_version().trim_start_matches("husk://")
    }

    pub(super) fn readiness(&self) -> Readiness {
        let ready = self.view().status().conditions().find(|it| it.type_() == "Ready");

        match ready.unwrap_or_default().status() {
            "True" => Readiness::Ready,
            "False" => Readiness::NotReady,
            _ => Readiness::Offline,
        }
    }

    pub(super) fn is_online(&self) -> bool {
        self.readiness() != Readiness::Offline
    }

    pub(super) fn is_ready(&self) -> bool {
        self.readiness() == Readiness::Ready
    }

    /// Returns whether the node would now report a pod whose variables are outdated. A microcontroller never does.
    pub(super) fn reports_variables(&self) -> bool {
        let [own, first] = [self.agent_version(), REPORTS_VARIABLES].map(|text| text.parse::<Version>().ok());
        self.is_online() && self.report.is_some() && own >= first
    }

    /// Returns the node's descriptions of the pods that it runs although the cluster has deleted them.
    pub(super) fn held_pods(&self) -> &[HeldPod] {
        &self.held_pods
    }

    /// Returns the state of the system, if the node is a board with slots.
    pub(super) fn system(&self) -> Option<Status> {
        serde_json::from_str(self.annotation(STATUS)?).ok()
    }

    /// Returns the node's keys, CAs and settings, unless its agent is too old to report them.
    pub(super) fn report(&self) -> Option<&Device> {
        self.report.as_ref()
    }

    /// Returns the state of the node's settings, whose fields are unset if it reports none.
    pub(super) fn settings(&self) -> Settings {
        self.report().and_then(|report| report.settings.clone()).unwrap_or_default()
    }
}

#[cfg(test)]
impl Node {
    /// Returns the node `pump`, whose condition `Ready` has this status.
    pub(super) fn sample(readiness: &str) -> Self {
        Self::new(serde_json::json!({
            "metadata": {"name": "pump", "annotations": {DEVICE: "{}"}},
            "status": {
                "conditions": [{"type": "Ready", "status": readiness}],
                "nodeInfo": {"containerRuntimeVersion": "husk://0.6.0"},
            },
        }))
    }

    /// Returns the node after a merge patch.
    pub(super) fn with(mut self, patch: &Value) -> Self {
        husk_api::json::merge_patch(&mut self.json, patch);
        Self::new(self.json)
    }
}
