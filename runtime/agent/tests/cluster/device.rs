//! Test fixture: an agent in this process, whose link to the control plane can be cut.

use std::path::{Path, PathBuf};
use std::time::Duration;

use husk_agent::{ClusterConfig, ClusterSettings, Configuration, Daemon, StaticPodsConfig};
use husk_api::RawObject;
use husk_apiserver::{ObjectRef, PODS, Registry, Resource, WriteOptions};
use husk_cluster::JoinConfig;
use husk_control_plane::{ControlPlane, Link, wait_for};
use husk_core::backoff::BackoffConfig;
use husk_images::ImageTable;
use husk_node::net::NetworkConfig;
use husk_node::{KubeletConfig, NodeLimits};
use husk_store::Store;
use husk_test_support::ports;
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::runtime::Runtime;

pub(crate) const NODE: &str = "/api/v1/nodes/device";
pub(crate) const LEASE: &str = "/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases/device";
pub(crate) const DEFAULT: &str = "/api/v1/namespaces/default";
pub(crate) const CLUSTER_PODS: &str = "/api/v1/namespaces/default/pods";
/// A script that runs until it is signalled, and then leaves a file.
pub(crate) const IDLE: &str = "trap 'echo yes > /out/$HOSTNAME.stopped; exit 0' TERM; while true; do sleep 1; done";

pub(crate) struct Device {
    running: Option<(Daemon, Runtime)>,
    pub(crate) link: Link,
    pub(crate) cluster: ClusterConfig,
    /// The field `husk` of the configuration file, from which the peripherals and registries are taken.
    pub(crate) husk: Value,
    pub(crate) dir: TempDir,
}

impl Device {
    /// Prepares a device that joins with a bootstrap token, and creates the RuntimeClasses.
    pub(crate) fn new(plane: &ControlPlane) -> Self {
        for class in include_str!("../../../../deploy/runtimeclass.yaml").split("\n---\n") {
            plane.create("/apis/node.k8s.io/v1/runtimeclasses", &husk_api::json_of_yaml(class).expect("YAML").value);
        }
        let (dir, link) = (tempfile::tempdir().expect("a directory"), Link::to(plane.port()));
        for name in ["out", "manifests"] {
            std::fs::create_dir(dir.path().join(name)).expect("a directory");
        }
        let mut join = JoinConfig::new("device", &dir.path().join("data"));
        join.bootstrap_kubeconfig = Some(plane.bootstrap_kubeconfig_via(&link.server()));
        let mut settings = ClusterSettings::default();
        (settings.address, settings.port) = ("127.0.0.1".parse().ok(), Some(ports::reserve()));
        Self { running: None, link, cluster: ClusterConfig::new(join, settings), husk: json!({}), dir }
    }

    pub(crate) fn start(&mut self) {
        let (target, dir) = (Path::new(env!("CARGO_TARGET_TMPDIR")), self.dir.path());
        let crash_loop = BackoffConfig::standard(Some(Duration::from_secs(1)));
        let images = [("toolbox", "toolbox.wasm"), ("busybox", "toolbox.wasm"), ("nginx", "web.wasm")];
        let images = images.map(|(name, file)| (name.into(), husk_prerequisites::built::guest(file)));
        let file = Configuration::from_yaml(&json!({"husk": self.husk}).to_string()).expect("a configuration");

        let mut config = Configuration::default().daemon_config(&dir.join("data"));
        config.node = KubeletConfig {
            cache_dir: Some(target.join("modules")),
            images: ImageTable::new(images),
            images_config: file.images(),
            devices: file.husk.devices.peripherals(),
            limits: NodeLimits { crash_loop, ..NodeLimits::default() },
            network: NetworkConfig { resolv_conf: None, ..NetworkConfig::default() },
            ..KubeletConfig::new(dir.join("data"), "device")
        };
        config.socket = dir.join("api.sock");
        config.static_pods = Some(StaticPodsConfig::new(dir.join("manifests")));
        config.node.host_paths.manifests = Some(dir.join("manifests"));
        config.bundles = None;
        config.shutdown_grace = Duration::from_secs(30);
        config.max_pods = 110;
        config.cluster = Some(self.cluster.clone());

        let runtime = Runtime::new().expect("a runtime");
        let daemon = runtime.block_on(Daemon::start(Box::new(config)));
        self.running = Some((daemon.expect("the agent starts"), runtime));
    }

    /// Ends the agent as a crash does.
    pub(crate) fn kill(&mut self) {
        let (daemon, _runtime) = self.running.take().expect("the agent runs");
        drop(daemon);
        wait_for("the store to close", || (!Store::is_in_use(&self.store())).then_some(()));
    }

    /// Shuts the agent down gracefully, which terminates its pods.
    pub(crate) fn shut_down(&mut self) {
        let (daemon, runtime) = self.running.take().expect("the agent runs");
        runtime.block_on(daemon.shut_down()).expect("the agent stops");
        wait_for("the store to close", || (!Store::is_in_use(&self.store())).then_some(()));
    }

    pub(crate) fn store(&self) -> PathBuf {
        self.dir.path().join("data/state.redb")
    }

    /// Performs an operation on the agent's own API.
    pub(crate) fn local<T>(&self, operation: impl AsyncFnOnce(&Registry) -> T) -> T {
        let (daemon, runtime) = self.running.as_ref().expect("the agent runs");
        runtime.block_on(operation(daemon.api().registry()))
    }

    /// Creates an object in the agent's namespace `default`.
    pub(crate) fn create(&self, resource: &'static Resource, value: Value) {
        let (target, object) = (ObjectRef::new(resource, "default", ""), RawObject { value, repeated: Vec::new() });
        self.local(async |api| api.create(target, object, &WriteOptions::default()).await).expect("created");
    }

    /// Returns an object in the agent's namespace `default`, or null.
    pub(crate) fn get(&self, resource: &Resource, name: &str) -> Value {
        let object = self.local(async |api| api.objects().get(&resource.key("default", name)).await);
        object.expect("the store works").map(|object| Value::clone(&object)).unwrap_or_default()
    }

    /// Waits until the agent's own API shows a pod as ready.
    #[track_caller]
    pub(crate) fn ready(&self, name: &str) -> Value {
        until(name, || self.get(&PODS, name), is_ready)
    }

    /// Returns a file that a pod has written to `/out`, or null.
    pub(crate) fn output(&self, name: &str) -> Value {
        std::fs::read_to_string(self.dir.path().join("out").join(name)).ok().as_deref().map(str::trim).into()
    }

    /// Returns a pod for this node that runs a script, with the directory `/out`.
    pub(crate) fn pod(&self, name: &str, script: &str) -> Value {
        json!({
            "apiVersion": "v1", "kind": "Pod", "metadata": {"name": name, "labels": {"app": name}},
            "spec": {
                "nodeName": "device",
                "volumes": [{"name": "out", "hostPath": {"path": self.dir.path().join("out")}}],
                "containers": [{
                    "name": "main", "image": "toolbox", "imagePullPolicy": "IfNotPresent", "command": ["sh", "-c", script],
                    "volumeMounts": [{"name": "out", "mountPath": "/out"}],
                }],
            },
        })
    }
}

/// Adds a volume with the given source to a pod, at `/NAME`.
pub(crate) fn mount(pod: &mut Value, name: &str, mut source: Value) {
    source["name"] = name.into();
    pod["spec"]["volumes"].as_array_mut().expect("a list").push(source);
    let mounts = pod["spec"]["containers"][0]["volumeMounts"].as_array_mut().expect("a list");
    mounts.push(json!({"name": name, "mountPath": format!("/{name}")}));
}

/// Polls a value until it satisfies a predicate. Each new value is printed, for the report of a failed test.
#[track_caller]
pub(crate) fn until(what: &str, mut read: impl FnMut() -> Value, predicate: impl Fn(&Value) -> bool) -> Value {
    let mut last = Value::Null;
    wait_for(what, || {
        let value = read();
        let shown = value.get("status").unwrap_or(&value);
        if !predicate(&value) && *shown != last {
            println!("waiting for {what}: {shown}");
            last = shown.clone();
        }
        predicate(&value).then_some(value)
    })
}

/// Polls an object of the cluster until it satisfies a predicate.
#[track_caller]
pub(crate) fn observe(plane: &ControlPlane, path: &str, predicate: impl Fn(&Value) -> bool) -> Value {
    until(path, || plane.request("GET", path, None).1, predicate)
}

pub(crate) fn pod_path(name: &str) -> String {
    format!("{CLUSTER_PODS}/{name}")
}

pub(crate) fn condition<'a>(object: &'a Value, kind: &str) -> &'a Value {
    let mut all = object["status"]["conditions"].as_array().into_iter().flatten();
    all.find(|condition| condition["type"] == kind).map_or(&Value::Null, |condition| &condition["status"])
}

pub(crate) fn is_ready(object: &Value) -> bool {
    condition(object, "Ready") == "True"
}

pub(crate) fn is_gone(response: &Value) -> bool {
    response["code"] == 404
}

pub(crate) fn has_event(events: &Value, object: &str, reason: &str) -> bool {
    let mut all = events["items"].as_array().into_iter().flatten();
    all.any(|event| event["involvedObject"]["name"] == object && event["reason"] == reason)
}
