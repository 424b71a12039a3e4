//! Checks of a node's health through its API.

use anyhow::{Context as _, Result, ensure};
use husk_test_support::world::is_ready;
use serde_json::Value;

use crate::soak::adapter::Adapter;
use crate::soak::api::{Api, text};
use crate::soak::node::{Claims, Node};
use crate::soak::workloads::{ARCHIVE, CRON, JOB, METER, ONCE, PASSWORD, READING, UPLINK, runs};

/// Checks that the node is Ready and runs exactly the desired pods, in its own view and in the cluster's.
pub(crate) fn health(node: &Node) -> Result<()> {
    ensure!(node.init.is_settled(), "the card is unusable or has stopped writing: {:?}", node.init.mounted);
    node.local.get("/livez?verbose")?;
    node.local.get("/readyz?verbose")?;

    let mut desired: Vec<_> = node.owner.list("deployments")?.iter().map(identity).collect();
    desired.push(format!("{METER}/0"));
    desired.sort();

    view(node, &node.local, &desired).context("on the node")?;
    if node.cluster.is_some() {
        view(node, &node.owner, &desired).context("in the cluster")?;
    }

    let job = node.owner.get(&format!("jobs/{JOB}"))?;
    ensure!(job["status"]["completionTime"].is_string(), "the Job is not complete: {}", job["status"]);
    let once = node.owner.get(&format!("pods/{ONCE}"))?;
    ensure!(once["status"]["phase"] == "Succeeded", "the Never pod has not succeeded: {}", once["status"]);
    for app in [JOB, ONCE] {
        ensure!(runs(node, app) == 1, "{app} ran {} times", runs(node, app));
    }
    Ok(())
}

fn view(node: &Node, api: &Api, desired: &[String]) -> Result<()> {
    let object = api.get(&format!("/api/v1/nodes/{}", api.node))?;
    ensure!(is_ready(&object), "the Node is not Ready");
    for condition in object["status"]["conditions"].as_array().into_iter().flatten() {
        let is_problem =
            ["Pressure", "Lost", "Loss", "Filesystem"].iter().any(|end| text(condition, "/type").ends_with(end));
        ensure!(!is_problem || condition["status"] == "False", "the Node has the condition {condition}");
    }
    let addresses = object["status"]["addresses"].to_string();
    ensure!(addresses.contains(&format!("{:?}", node.site.address())), "the Node has the addresses {addresses}");

    // A rejected pod stays as a Failed object, as in Kubernetes.
    let mut pods = api.list(&format!("pods?labelSelector=app!={CRON}"))?;
    pods.retain(|pod| is_deleted(pod) || !matches!(text(pod, "/status/phase"), "Succeeded" | "Failed"));
    let mut actual: Vec<_> = pods.iter().map(identity).collect();
    actual.sort();
    ensure!(actual == desired, "the pods are {actual:?}, not {desired:?}");
    for pod in &pods {
        ensure!(is_ready(pod) && !is_deleted(pod), "{} is not ready: {}", identity(pod), pod["status"]);
    }

    let expect_log = |app: &str, wanted: &str| {
        let pod = pods.iter().find(|pod| pod["metadata"]["labels"]["app"] == app).context(format!("{app} is lost"))?;
        let log = api.get(&format!("pods/{}/log", text(pod, "/metadata/name")))?;
        ensure!(text(&log, "").contains(wanted), "{app} printed {log}, not {wanted:?}");
        Ok(())
    };
    expect_log(UPLINK, PASSWORD)?;
    if node.claims == Claims::Intact { expect_log(ARCHIVE, READING) } else { Ok(()) }
}

fn is_deleted(object: &Value) -> bool {
    object["metadata"]["deletionTimestamp"].is_string()
}

fn identity(object: &Value) -> String {
    format!("{}/{}", text(object, "/metadata/labels/app"), text(object, "/metadata/labels/version"))
}

/// A sample of the periodic work. Statuses alone would not show that it has stopped.
pub(crate) struct Activity {
    lease: Option<Value>,
    cron_runs: usize,
}

impl Activity {
    pub(crate) fn sample(node: &Node) -> Self {
        node.adapter.as_ref().map(Adapter::drain);

        let path = format!("/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases/{}", node.local.node);
        Self { lease: node.cluster.map(|cluster| cluster.plane.get(&path)), cron_runs: runs(node, CRON) }
    }

    /// Checks that all periodic work has happened again since this sample.
    pub(crate) fn has_continued(&self, node: &Node) -> Result<()> {
        ensure!(node.adapter.as_ref().is_some_and(Adapter::drain), "no data arrives at the serial adapter");

        let now = Self::sample(node);
        match node.cluster {
            Some(_) => ensure!(now.lease != self.lease, "the lease is not renewed"),
            None => ensure!(now.cron_runs > self.cron_runs, "the CronJob does not run"),
        }
        Ok(())
    }
}
