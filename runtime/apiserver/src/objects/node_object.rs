//! The `Node` object (NODE-01).

use std::collections::BTreeMap;

use jiff::Timestamp;
use serde_json::{Value, json};

use crate::metadata::now;
use crate::objects::Objects;
use crate::resources::NODES;
use crate::storage::StorageError;

/// Information about a node, from which its `Node` status is built.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct NodeFacts {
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

impl Objects {
    /// Creates the `Node` object, or updates its status and well-known labels. Fields set by clients are preserved.
    pub async fn report_node(&self, facts: &NodeFacts) -> Result<(), StorageError> {
        let key = NODES.key("", &facts.name);
        let labels = labels(facts);
        let updated = self.update(&key, |node| {
            let before = node.clone();
            for (label, value) in &labels {
                node["metadata"]["labels"][label] = value.as_str().into();
            }
            node["status"] = status(facts, &before["status"]);
            // Skip the write if only the heartbeat changed. The lease serves as the heartbeat.
            !same_but_heartbeat(&before, node)
        });
        if updated.await?.is_some() {
            return Ok(());
        }
        let node = json!({
            "apiVersion": "v1",
            "kind": "Node",
            "metadata": {
                "name": facts.name,
                "uid": uuid::Uuid::new_v4().to_string(),
                "creationTimestamp": now().to_string(),
                "labels": labels,
            },
            "spec": {},
            "status": status(facts, &Value::Null),
        });
        match self.create(&key, node).await {
            Ok(_) | Err(StorageError::Conflict) => Ok(()),
            Err(error) => Err(error),
        }
    }
}

fn labels(facts: &NodeFacts) -> BTreeMap<String, String> {
    let (os, arch) = platform(facts);
    let pairs = [("os", os), ("arch", arch), ("hostname", facts.name.as_str())];
    pairs.into_iter().map(|(label, value)| (format!("kubernetes.io/{label}"), value.to_owned())).collect()
}

/// Returns the operating system and the architecture. They default to those of this machine.
fn platform(facts: &NodeFacts) -> (&str, &str) {
    let said = |field| facts.info.get(field).map(String::as_str);
    (said("operatingSystem").unwrap_or("linux"), said("architecture").unwrap_or(architecture()))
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

fn status(facts: &NodeFacts, before: &Value) -> Value {
    let mut addresses = vec![json!({"type": "Hostname", "address": facts.name})];
    if let Some(address) = &facts.address {
        addresses.insert(0, json!({"type": "InternalIP", "address": address}));
    }
    let (os, arch) = platform(facts);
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
        info[field] = facts.info.get(field).map_or("", String::as_str).into();
    }
    json!({
        "capacity": facts.capacity,
        "allocatable": facts.allocatable,
        "addresses": addresses,
        "nodeInfo": info,
        "conditions": conditions(facts, &before["conditions"]),
    })
}

fn conditions(facts: &NodeFacts, before: &Value) -> Value {
    // These reasons and messages match upstream's.
    let pressure = |kind: &str, is_short: bool, [short, enough]: [(&str, &str); 2]| {
        let (reason, message) = if is_short { short } else { enough };
        (kind.to_owned(), is_short, format!("KubeletHas{reason}"), format!("kubelet has {message}"))
    };
    let memory =
        [("InsufficientMemory", "insufficient memory available"), ("SufficientMemory", "sufficient memory available")];
    let disk = [("DiskPressure", "disk pressure"), ("NoDiskPressure", "no disk pressure")];
    let pid = [("InsufficientPID", "insufficient PID available"), ("SufficientPID", "sufficient PID available")];
    let ready = match &facts.not_ready {
        None => ("Ready".to_owned(), true, "KubeletReady".to_owned(), "the agent is ready".to_owned()),
        Some(why) => ("Ready".into(), false, "KubeletNotReady".into(), why.clone()),
    };
    let all = [
        pressure("MemoryPressure", facts.memory_pressure, memory),
        pressure("DiskPressure", facts.disk_pressure, disk),
        pressure("PIDPressure", facts.pid_pressure, pid),
        ready,
    ];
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
    all.into_iter().map(condition).collect()
}

fn same_but_heartbeat(a: &Value, b: &Value) -> bool {
    let still = |node: &Value| {
        let mut node = node.clone();
        for condition in node["status"]["conditions"].as_array_mut().into_iter().flatten() {
            condition["lastHeartbeatTime"] = Value::Null;
        }
        node
    };
    still(a) == still(b)
}
