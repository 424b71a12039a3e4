//! The `Node` object (NODE-01).

use std::collections::BTreeMap;
use std::net::IpAddr;

use jiff::Timestamp;
use serde_json::{Value, json};

use crate::metadata::now;
use crate::objects::Objects;
use crate::resources::NODES;
use crate::storage::StorageError;

/// Information about a node, from which its `Node` status is built.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct NodeReport {
    /// Name of the node.
    pub name: String,
    /// Internal IP address, if any.
    pub address: Option<String>,
    /// Total resources, as in `memory` → `512Mi`.
    pub capacity: BTreeMap<String, String>,
    /// Resources available to pods.
    pub allocatable: BTreeMap<String, String>,
    /// Fields of `nodeInfo`: `osImage`, `kernelVersion`, `kubeletVersion`, `containerRuntimeVersion`, `machineID`,
    /// `bootID`, `systemUUID`.
    pub info: BTreeMap<String, String>,
    /// Reason why the node is not ready, or `None` if it is ready.
    pub not_ready: Option<String>,
    /// Whether the node is under memory pressure.
    pub memory_pressure: bool,
    /// Whether the node is under disk pressure.
    pub disk_pressure: bool,
    /// Whether the node is under PID pressure.
    pub pid_pressure: bool,
}

/// The annotation of a `Node` that clears its condition `StateLost`. Its value is the ID of the loss.
pub const ACKNOWLEDGE_LOSS: &str = "husk.dev/acknowledge-state-loss";

/// A condition of a `Node` besides the standard ones.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeCondition {
    /// The condition's `type`.
    pub kind: &'static str,
    /// Whether its `status` is `True`.
    pub is_true: bool,
    /// Machine-readable cause.
    pub reason: &'static str,
    /// Human-readable cause. Each change of it is a write to the store.
    pub message: String,
}

/// Further parts of a `Node` status. Start from `NodeReportOptions::default()`.
#[derive(Clone, Copy, Debug, Default)]
pub struct NodeReportOptions<'a> {
    /// The `InternalIP` addresses, in order. [`NodeReport::address`] is used only if there is none.
    pub addresses: &'a [IpAddr],
    /// Conditions besides the standard ones.
    pub conditions: &'a [NodeCondition],
}

impl Objects {
    /// Creates the `Node` object, or updates its status and well-known labels. Fields set by clients are preserved.
    pub async fn report_node(&self, report: &NodeReport) -> Result<(), StorageError> {
        self.report_node_with_options(report, NodeReportOptions::default()).await
    }

    /// Like [`report_node`](Self::report_node), with the given options.
    pub async fn report_node_with_options(
        &self,
        report: &NodeReport,
        options: NodeReportOptions<'_>,
    ) -> Result<(), StorageError> {
        let addresses: Vec<String> = options.addresses.iter().map(IpAddr::to_string).collect();
        let internal_ips = if addresses.is_empty() { report.address.as_slice() } else { &addresses };
        let key = NODES.key("", &report.name);
        let labels = labels(report);
        let mut update = |node: &mut Value| {
            let before = node.clone();
            for (label, value) in &labels {
                node["metadata"]["labels"][label] = value.as_str().into();
            }
            node["status"] = status(report, internal_ips, options.conditions, &before["status"]);
            // As in the kubelet, all of an extended resource is allocatable.
            for (name, amount) in super::extended_resources::extended_resources(&before) {
                for list in ["capacity", "allocatable"].into_iter().filter(|_| !report.capacity.contains_key(&name)) {
                    node["status"][list][&name] = amount.to_string().into();
                }
            }
            // Skip the write if only the heartbeat changed. The lease serves as the heartbeat.
            !equal_ignoring_heartbeat(&before, node)
        };
        if self.modify(&key, &mut update).await?.is_some() {
            return Ok(());
        }
        let node = json!({
            "apiVersion": "v1",
            "kind": "Node",
            "metadata": {
                "name": report.name,
                "uid": uuid::Uuid::new_v4().to_string(),
                "creationTimestamp": now().to_string(),
                "labels": labels,
            },
            "spec": {},
            "status": status(report, internal_ips, options.conditions, &Value::Null),
        });
        match self.insert(&key, node).await {
            Ok(_) | Err(StorageError::Conflict) => Ok(()),
            Err(error) => Err(error),
        }
    }
}

fn labels(report: &NodeReport) -> BTreeMap<String, String> {
    let (os, arch) = platform(report);
    let pairs = [("os", os), ("arch", arch), ("hostname", report.name.as_str())];
    pairs.into_iter().map(|(label, value)| (format!("kubernetes.io/{label}"), value.to_owned())).collect()
}

/// Returns the operating system and the architecture. They default to those of this machine.
fn platform(report: &NodeReport) -> (&str, &str) {
    let reported = |field| report.info.get(field).map(String::as_str);
    (reported("operatingSystem").unwrap_or("linux"), reported("architecture").unwrap_or(architecture()))
}

/// Returns this machine's architecture under its Go name.
fn architecture() -> &'static str {
    match std::env::consts::ARCH {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        "x86" => "386",
        other => other,
    }
}

fn status(report: &NodeReport, internal_ips: &[String], extra: &[NodeCondition], before: &Value) -> Value {
    let mut addresses: Vec<Value> =
        internal_ips.iter().map(|ip| json!({"type": "InternalIP", "address": ip})).collect();
    addresses.push(json!({"type": "Hostname", "address": report.name}));
    let (os, arch) = platform(report);
    let mut info = json!({"operatingSystem": os, "architecture": arch});
    let fields = [
        "osImage",
        "kernelVersion",
        "kubeletVersion",
        "kubeProxyVersion",
        "containerRuntimeVersion",
        "machineID",
        "bootID",
        "systemUUID",
    ];
    for field in fields {
        info[field] = report.info.get(field).map_or("", String::as_str).into();
    }
    json!({
        "capacity": report.capacity,
        "allocatable": report.allocatable,
        "addresses": addresses,
        "nodeInfo": info,
        "conditions": conditions(report, extra, &before["conditions"]),
    })
}

fn conditions(report: &NodeReport, extra: &[NodeCondition], before: &Value) -> Value {
    // These reasons and messages match upstream's.
    let pressure = |kind: &str, has_pressure: bool, [short, enough]: [(&str, &str); 2]| {
        let (reason, message) = if has_pressure { short } else { enough };
        (kind.to_owned(), has_pressure, format!("KubeletHas{reason}"), format!("kubelet has {message}"))
    };
    let memory =
        [("InsufficientMemory", "insufficient memory available"), ("SufficientMemory", "sufficient memory available")];
    let disk = [("DiskPressure", "disk pressure"), ("NoDiskPressure", "no disk pressure")];
    let pid = [("InsufficientPID", "insufficient PID available"), ("SufficientPID", "sufficient PID available")];
    let ready = match &report.not_ready {
        None => ("Ready".to_owned(), true, "KubeletReady".to_owned(), "the agent is ready".to_owned()),
        Some(why) => ("Ready".into(), false, "KubeletNotReady".into(), why.clone()),
    };
    let all = [
        pressure("MemoryPressure", report.memory_pressure, memory),
        pressure("DiskPressure", report.disk_pressure, disk),
        pressure("PIDPressure", report.pid_pressure, pid),
    ];
    let extra = extra.iter().map(|it| (it.kind.to_owned(), it.is_true, it.reason.to_owned(), it.message.clone()));
    let now: Timestamp = now();
    let condition = |(kind, is_true, reason, message): (String, bool, String, String)| {
        let status = if is_true { "True" } else { "False" };
        let old = before.as_array().into_iter().flatten().find(|condition| condition["type"] == kind.as_str());
        let since = old.filter(|condition| condition["status"] == status).map(|c| c["lastTransitionTime"].clone());
        json!({
            "type": kind, "status": status, "reason": reason, "message": message,
            "lastHeartbeatTime": now.to_string(),
            "lastTransitionTime": since.unwrap_or_else(|| now.to_string().into()),
        })
    };
    // As in the kubelet, `Ready` is last. Scripts rely on that.
    all.into_iter().chain(extra).chain([ready]).map(condition).collect()
}

fn equal_ignoring_heartbeat(a: &Value, b: &Value) -> bool {
    let without_heartbeat = |node: &Value| {
        let mut node = node.clone();
        for condition in node["status"]["conditions"].as_array_mut().into_iter().flatten() {
            condition["lastHeartbeatTime"] = Value::Null;
        }
        node
    };
    without_heartbeat(a) == without_heartbeat(b)
}
