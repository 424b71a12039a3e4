//! A control plane, its relay and the devices that join it.

use std::{fs, thread};

use husk_control_plane::{ControlPlane, Options, Process, wait_for};
use husk_test_support::hosts::{CLUSTER, Host, Link, has_tun};
use husk_test_support::husk::{command, root};
use husk_test_support::namespace::is_isolated;
use husk_test_support::world::{PODS, World, is_ready};
use serde_json::{Value, json};

use crate::fleet::kubectl::Kubectl;

/// A control plane to which `deploy/` has been applied.
pub(crate) struct Fleet {
    pub(crate) plane: ControlPlane,
    token: String,
}

impl Fleet {
    /// Starts a control plane. Returns `None` if the test has already run in a child process, or cannot run.
    pub(crate) fn start(options: Options) -> Option<Self> {
        if !is_isolated() || !has_tun() {
            return None;
        }
        let plane = ControlPlane::try_start(Options { address: Some(CLUSTER.into()), ..options })?;
        let fleet = Self { token: plane.create_token(), plane };
        fleet.kubectl().ok(&["apply", "-f", &root().join("deploy").display().to_string()]);
        Some(fleet)
    }

    pub(crate) fn kubectl(&self) -> Kubectl<'_> {
        Kubectl { plane: &self.plane, has_websockets: true }
    }

    /// Starts `husk relay` with the API server's certificate.
    pub(crate) fn start_relay(&self) -> Process {
        let mut relay = command();
        relay.current_dir(self.plane.dir()).args(["relay", "--advertise-address", CLUSTER, "--data-dir=relay"]);
        relay.args(["--tls-cert-file=apiserver.crt", "--tls-private-key-file=apiserver.key"]);
        relay.arg("--client-ca-file=ca.crt");
        Process::spawn(relay, &self.plane.dir().join("relay.log"))
    }

    pub(crate) fn relay_log(&self) -> String {
        fs::read_to_string(self.plane.dir().join("relay.log")).unwrap_or_default()
    }

    /// Starts an agent with a configuration file, runs `husk join` and waits until the Node exists.
    pub(crate) fn join(&self, name: &str, (host, link): (Host, Link), configuration: &str) -> Device {
        let mut device = Device { name: name.into(), world: World::without_agent(&[]), host, link };
        device.world.configure(configuration);
        device.start();
        device.world.seed_code_cache();
        let (server, hash) = (format!("{CLUSTER}:{}", self.plane.port()), self.plane.ca_hash());
        let mut join = device.world.husk(&["join", &server, "--token", &self.token]);
        join.args(["--discovery-token-ca-cert-hash", &hash, "--data-dir"]).arg(&device.world.data);
        let output = device.host.enter(|| join.output()).expect("husk starts");
        assert!(output.status.success(), "{output:?}");
        wait_for("the Node", || self.node(name));
        device
    }

    pub(crate) fn node(&self, name: &str) -> Option<Value> {
        self.find(&format!("/api/v1/nodes/{name}"))
    }

    pub(crate) fn pod(&self, name: &str) -> Option<Value> {
        self.find(&format!("{PODS}/{name}"))
    }

    /// Waits until the cluster shows a pod as ready, and returns it.
    pub(crate) fn ready_pod(&self, name: &str) -> Value {
        wait_for(&format!("{name} to be ready"), || self.pod(name).filter(is_ready))
    }

    /// Returns the pods of a Deployment.
    pub(crate) fn pods(&self, app: &str) -> Vec<Value> {
        let list = self.plane.get(&format!("{PODS}?labelSelector=app={app}"));
        list["items"].as_array().cloned().unwrap_or_default()
    }

    /// Creates a Deployment and waits for its rollout.
    pub(crate) fn deploy(&self, app: &str, replicas: usize, spec: &Value) {
        let (labels, path) = (json!({"app": app}), "/apis/apps/v1/namespaces/default/deployments");
        let template = json!({"metadata": {"labels": labels}, "spec": spec});
        let spec = json!({"replicas": replicas, "selector": {"matchLabels": labels}, "template": template});
        self.plane.create(path, &json!({"metadata": {"name": app}, "spec": spec}));
        self.kubectl().ok(&["rollout", "status", "deployment", app]);
    }

    fn find(&self, path: &str) -> Option<Value> {
        let (status, object) = self.plane.request("GET", path, None);
        assert!(matches!(status, 200 | 404), "{path}: {status}: {object}");
        (status == 200).then_some(object)
    }
}

/// An agent on a host of its own.
pub(crate) struct Device {
    pub(crate) name: String,
    pub(crate) world: World,
    /// The link to the cluster.
    pub(crate) link: Link,
    host: Host,
}

impl Device {
    /// Starts the agent and waits until it serves local requests.
    pub(crate) fn start(&mut self) {
        let (mut agent, world) = (command(), &mut self.world);
        agent.args(["agent", "--node-name", &self.name]).args(&world.extra_args).arg("--data-dir").arg(&world.data);
        agent.arg("--socket").arg(world.path("husk.sock")).arg("--static-pods").arg(world.path("manifests"));
        self.host.enter(|| world.launch_as(agent));
        world.wait_until_serving();
    }
}

impl Drop for Device {
    fn drop(&mut self) {
        if thread::panicking() {
            println!("log of {}:\n{}", self.name, self.world.log());
        }
    }
}
