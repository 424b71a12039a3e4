//! The control plane, agents and workload that both benchmarks use.

use std::fs;
use std::path::Path;
use std::process::Command;

use husk_control_plane::{ControlPlane, Options, Process, wait_for};
use serde_json::{Value, json};

pub(crate) const PODS: &str = "/api/v1/namespaces/default/pods";

/// A control plane with Husk's manifests and the ConfigMap of the workload.
pub(crate) struct Cluster {
    pub(crate) plane: ControlPlane,
}

impl Cluster {
    pub(crate) fn start(manifests: &Path, options: Options) -> Self {
        let plane = ControlPlane::start(options);
        run(plane.kubectl().args(["apply", "-f"]).arg(manifests));
        let settings = json!({"metadata": {"name": "settings"}, "data": {"site": "north"}});
        plane.create("/api/v1/namespaces/default/configmaps", &settings);
        let cluster = Self { plane };
        cluster.configure(json!({}));
        cluster
    }

    /// Sets the fields under `husk` for the agents that start from now on.
    pub(crate) fn configure(&self, mut husk: Value) {
        // The agents share one cache, so that only the first compiles the workload.
        husk["cacheDir"] = json!(self.plane.dir().join("modules"));
        let config = json!({
            "apiVersion": "kubelet.config.k8s.io/v1beta1", "kind": "KubeletConfiguration",
            "husk": husk,
        });
        fs::write(self.plane.dir().join("config.yaml"), config.to_string()).expect("the directory is writable");
    }

    /// Starts an agent. `command` runs the binary, possibly through a wrapper.
    pub(crate) fn agent(&self, mut command: Command, name: &str, bootstrap: &Path, flags: &[&str]) -> Process {
        let dir = self.plane.dir().join(name);
        command.args(["agent", "--node-name", name, "--config"]).arg(self.plane.dir().join("config.yaml"));
        command.arg("--data-dir").arg(&dir).arg("--socket").arg(dir.join("husk.sock"));
        command.arg("--bootstrap-kubeconfig").arg(bootstrap).args(flags);
        Process::spawn(command, &dir.with_extension("log"))
    }

    /// Runs the workload on a node, in a pod that is named after the node, and waits until it is ready.
    pub(crate) fn run_pod(&self, node: &str, agent: &mut Process) {
        let mut spec = pod_spec();
        spec["nodeName"] = node.into();
        wait_for(&format!("the Node {node}"), || {
            agent.assert_running();
            is_ready(&self.plane.request("GET", &format!("/api/v1/nodes/{node}"), None).1).then_some(())
        });
        self.plane.create(PODS, &json!({"metadata": {"name": node}, "spec": spec}));
        wait_for(&format!("the pod on {node}"), || is_ready(&self.plane.get(&format!("{PODS}/{node}"))).then_some(()));
    }

    /// Returns the number of objects in a list whose condition `Ready` is true.
    pub(crate) fn count_ready(&self, path: &str) -> u32 {
        let list = self.plane.get(path);
        list["items"].as_array().into_iter().flatten().map(|object| u32::from(is_ready(object))).sum()
    }
}

/// Returns the spec of an idle pod with a ConfigMap volume and the default token.
pub(crate) fn pod_spec() -> Value {
    json!({
        "runtimeClassName": "husk",
        "nodeSelector": {"husk.dev/runtime": "wasm"},
        "tolerations": [{"key": "husk.dev/runtime", "operator": "Exists", "effect": "NoSchedule"}],
        "volumes": [{"name": "settings", "configMap": {"name": "settings"}}],
        "containers": [{
            "name": "idle", "image": "busybox",
            "command": ["sh", "-c", "trap 'exit 0' TERM; sleep 1000000 & wait"],
            "volumeMounts": [{"name": "settings", "mountPath": "/etc/settings"}],
        }],
    })
}

pub(crate) fn is_ready(object: &Value) -> bool {
    let mut conditions = object["status"]["conditions"].as_array().into_iter().flatten();
    conditions.any(|condition| condition["type"] == "Ready" && condition["status"] == "True")
}

/// Runs a command, and panics if it fails.
pub(crate) fn run(command: &mut Command) {
    let output = command.output().unwrap_or_else(|error| panic!("cannot start {command:?}: {error}"));
    assert!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
}
