//! Test fixture: a node with an API server.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use husk_agent::Containers;
use husk_api::{WallClockEpoch, status_object};
use husk_apiserver::{
    Api, Key, Listener, Memory, NodeInfo, Objects, RESOURCES, Resource, Shared, controllers, serve_connections,
};
use husk_core::backoff::BackoffConfig;
use husk_core::io::PodUid;
use husk_images::ImageTable;
use husk_node::{Kubelet, KubeletConfig, NodeLimits, NodeUpdate};
use husk_test_support::async_wait::{TIMEOUT, until};
use k8s_openapi::api::core::v1::Pod;
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::task::JoinHandle;

const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// Object keys of the pods, by UID.
type Keys = Arc<Mutex<HashMap<PodUid, Key>>>;

pub(crate) struct Fixture {
    pub(crate) address: SocketAddr,
    pub(crate) dir: TempDir,
    api: Api,
    tasks: Vec<JoinHandle<()>>,
}

impl Fixture {
    pub(crate) async fn start() -> Self {
        let dir = tempfile::tempdir().expect("temp dir");
        let config = KubeletConfig {
            cache_dir: Some(Path::new(env!("CARGO_TARGET_TMPDIR")).join("modules")),
            images: ImageTable::new([("toolbox".into(), guest("toolbox.wasm"))]),
            // Restart a crashed container quickly.
            limits: NodeLimits {
                crash_loop: BackoffConfig::standard(Some(Duration::from_secs(1))),
                ..NodeLimits::default()
            },
            ..KubeletConfig::new(dir.path().join("data"), "device")
        };
        let node = Arc::new(Kubelet::start(config, None).expect("an agent"));
        let objects = Objects::new(Arc::new(Memory::default()));
        let node_info = NodeInfo { node_name: "device".into(), agent_version: "0.1.0".into(), ..NodeInfo::default() };
        let api = Api::new(objects.clone(), Arc::new(Containers::new(&node)), node_info);
        let tcp = Listener::tcp("127.0.0.1:0".parse().expect("an address")).await.expect("a port");
        let unix = Listener::unix(&dir.path().join("api.sock")).expect("a socket");
        let address = tcp.address().expect("an address");
        let served = api.clone();
        let serving = tokio::spawn(async move {
            served.registry().create_default_namespaces().await.expect("created");
            tokio::select! {
                                () = controllers::run(served.registry().clone()) => {}
                                () = serve_connections(served.clone(), vec![tcp, unix]) => {}
            }
        });
        let keys = Keys::default();
        let statuses = tokio::spawn(report(node.clone(), objects.clone(), keys.clone()));
        let pods = tokio::spawn(apply(node, objects, keys, dir.path().to_owned()));
        let fixture = Self { address, dir, api, tasks: vec![serving, statuses, pods] };
        until("there are namespaces", async || fixture.object("Namespace", "", "kube-system").await).await;
        fixture
    }

    pub(crate) fn socket(&self) -> PathBuf {
        self.dir.path().join("api.sock")
    }

    async fn object(&self, kind: &str, namespace: &str, name: &str) -> Option<Shared> {
        self.api.objects().get(&resource(kind).key(namespace, name)).await.expect("memory")
    }

    /// Creates a pod.
    pub(crate) async fn create(&self, pod: &Value) {
        let answer = self.client().send("POST", "/api/v1/namespaces/default/pods", pod).await;
        assert_eq!(answer.0, 201, "{}", answer.1);
    }

    /// Returns the status of a pod.
    pub(crate) async fn status(&self, pod: &str) -> Value {
        self.object("Pod", "default", pod).await.map(|pod| pod["status"].clone()).unwrap_or_default()
    }

    /// Waits until the status of a container satisfies `predicate`.
    pub(crate) async fn wait_for_container(
        &self,
        pod: &str,
        name: &str,
        what: &str,
        predicate: impl Fn(&Value) -> bool,
    ) {
        let deadline = Instant::now() + TIMEOUT;
        loop {
            let status = self.status(pod).await;
            let lists = ["containerStatuses", "initContainerStatuses", "ephemeralContainerStatuses"];
            let mut all = lists.iter().flat_map(|list| status[*list].as_array().into_iter().flatten());
            if all.any(|status| status["name"] == name && predicate(status)) {
                return;
            }
            assert!(Instant::now() < deadline, "timed out after {TIMEOUT:?}: {name} {what}: {status}");
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Waits until the `main` container of a pod is running.
    pub(crate) async fn wait_until_running(&self, pod: &str) {
        self.wait_for_container(pod, "main", "runs", |status| !status["state"]["running"].is_null()).await;
    }
}

impl Drop for Fixture {
    fn drop(&mut self) {
        self.api.end();
        self.tasks.iter().for_each(JoinHandle::abort);
    }
}

/// Returns a pod whose `main` container runs a script in the toolbox image.
pub(crate) fn shell_pod(name: &str, script: &str) -> Value {
    json!({
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {"name": name},
        "spec": {
            "terminationGracePeriodSeconds": 1,
            "containers": [{"name": "main", "image": "toolbox", "command": ["sh", "-c", script]}],
        },
    })
}

/// Returns the path of an example guest.
fn guest(name: &str) -> PathBuf {
    husk_prerequisites::built::guest(name)
}

fn resource(kind: &str) -> &'static Resource {
    RESOURCES.iter().find(|resource| resource.kind == kind).expect("it is served")
}

/// Applies pod objects to the node, as the agent does.
async fn apply(node: Arc<Kubelet>, objects: Objects, keys: Keys, dir: PathBuf) {
    let mut changes = objects.watch(resource("Pod").scope(None), 1).expect("a watch");
    loop {
        let change = changes.next_update().await.expect("a change").into_change().expect("readable");
        let Some(object) = &change.after else { continue };
        let pod: Pod = serde_json::from_value((**object).clone()).expect("a pod");
        let uid = PodUid::from(pod.metadata.uid.as_deref().expect("a uid"));
        keys.lock().expect("a lock").insert(uid.clone(), change.key.clone());
        if pod.metadata.deletion_timestamp.is_some() {
            node.delete(&uid, pod.metadata.deletion_grace_period_seconds);
        } else if change.before.as_ref().is_none_or(|before| before["spec"] != object["spec"]) {
            node.apply(Pod { status: None, ..pod }, dir.clone());
        }
    }
}

/// Writes pod statuses to the objects, as the agent does.
async fn report(node: Arc<Kubelet>, objects: Objects, keys: Keys) {
    let wall = WallClockEpoch(node.epoch().try_into().expect("a time"));
    let mut updates = node.watch();
    drop(node);
    while let Ok(update) = updates.recv().await {
        let key = |uid: &PodUid| keys.lock().expect("a lock").get(uid).cloned().expect("it was applied");
        match update {
            NodeUpdate::Status { pod, status, .. } => {
                let status = serde_json::to_value(status_object(&status, &wall)).expect("JSON");
                let change = |object: &mut Value| {
                    object["status"] = status.clone();
                    true
                };
                objects.update(&key(&pod), change).await.expect("memory");
            }
            NodeUpdate::Gone { pod, .. } => objects.remove(&key(&pod), &pod.0).await.expect("memory"),
            NodeUpdate::Event { .. }
            | NodeUpdate::Moved { .. }
            | NodeUpdate::Forgotten { .. }
            | NodeUpdate::Node { .. }
            | NodeUpdate::ShutDown { .. } => {}
        }
    }
}
