//! Test fixtures: a node with an agent, and an observer of one pod.

use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use husk_core::io::PodUid;
use husk_core::status::{ContainerState, ContainerStatus};
use husk_images::{ImageStore, ImagesConfig};
use husk_node::{Kubelet, KubeletConfig, NodeUpdate, PodHandle};
use tempfile::TempDir;
use tokio::sync::broadcast::Receiver;

/// Timeout after which a test is considered stuck.
const TIMEOUT: Duration = Duration::from_secs(60);

/// Returns a module with this body for `_start`.
pub(crate) fn module(body: &str) -> Vec<u8> {
    let text = format!(
        r#"(module
            (import "wasi_snapshot_preview1" "proc_exit" (func $exit (param i32)))
            (import "wasi_snapshot_preview1" "fd_read" (func $fd_read (param i32 i32 i32 i32) (result i32)))
            (import "wasi_snapshot_preview1" "path_open"
                (func $open (param i32 i32 i32 i32 i32 i64 i64 i32 i32) (result i32)))
            (memory (export "memory") 1)
            (data (i32.const 64) "data/code")
            (func (export "_start") {body}))"#
    );
    wat::parse_str(text).expect("a module")
}

/// Returns a module that exits with the given code.
pub(crate) fn exits(code: u32) -> Vec<u8> {
    module(&format!("(call $exit (i32.const {code}))"))
}

/// Body that exits with the first byte of `data/code` in the first preopened directory.
pub(crate) const EXIT_WITH_FILE: &str = "
    (i32.store (i32.const 0) (i32.const 200)) (i32.store (i32.const 4) (i32.const 1))
    (drop (call $open (i32.const 3) (i32.const 0) (i32.const 64) (i32.const 9) (i32.const 0)
        (i64.const 2) (i64.const 0) (i32.const 0) (i32.const 16)))
    (drop (call $fd_read (i32.load (i32.const 16)) (i32.const 0) (i32.const 1) (i32.const 32)))
    (call $exit (i32.load8_u (i32.const 200)))";

/// Awaits a future, and panics on timeout.
pub(crate) async fn with_timeout<T>(what: &str, wait: impl Future<Output = T>) -> T {
    tokio::time::timeout(TIMEOUT, wait).await.unwrap_or_else(|_| panic!("timed out after {TIMEOUT:?}: {what}"))
}

/// A node, backed by a temporary directory.
pub(crate) struct TestNode(TempDir);

impl TestNode {
    pub(crate) fn new() -> Self {
        Self(tempfile::tempdir().expect("temp dir"))
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    /// Returns a separate handle to the agent's store, as another process would have.
    pub(crate) fn store(&self) -> ImageStore {
        ImageStore::of(&self.path("data"))
    }

    pub(crate) fn start_kubelet(&self, images_config: ImagesConfig) -> Kubelet {
        let config = KubeletConfig { images_config, ..KubeletConfig::new(self.path("data"), "edge") };
        Kubelet::start(config, None).expect("an agent")
    }

    /// Writes a module that never exits, and returns its path.
    pub(crate) fn write_endless_module(&self) -> PathBuf {
        let path = self.path("forever.wasm");
        fs::write(&path, module("(loop (br 0))")).expect("written");
        path
    }

    /// Applies a pod with one container. With an empty policy, the tag determines it.
    pub(crate) fn apply(&self, node: &Kubelet, image: &str, policy: &str) -> PodHandle {
        let policy = if policy.is_empty() { String::new() } else { format!(", imagePullPolicy: {policy}") };
        self.apply_spec(node, &format!("  containers:\n  - {{name: app, image: {image:?}{policy}}}\n"))
    }

    /// Applies a pod whose init container and app container use different images.
    pub(crate) fn apply_with_init(&self, node: &Kubelet, init: &str, app: &str) -> PodHandle {
        self.apply_spec(
            node,
            &format!(
                "  initContainers: [{{name: init, image: {init:?}}}]\n  containers: [{{name: app, image: {app:?}}}]\n"
            ),
        )
    }

    fn apply_spec(&self, node: &Kubelet, spec: &str) -> PodHandle {
        let uid = uuid::Uuid::new_v4();
        let head = format!("apiVersion: v1\nkind: Pod\nmetadata: {{name: p-{uid}, namespace: default, uid: {uid}}}\n");
        let decoded = husk_api::decode(&format!("{head}spec:\n  restartPolicy: Never\n{spec}"), "pod.yaml");
        let document = decoded.documents.first().unwrap_or_else(|| panic!("{:?}", decoded.errors));
        let mut pod = husk_api::pod_of(&document.object).expect("a pod");
        husk_api::default_pod(&mut pod);
        node.apply(pod, self.path("."))
    }

    /// Runs a pod with the given image to completion.
    pub(crate) async fn run(&self, image: &str, policy: &str) -> Observed {
        self.run_with(|config| config, image, policy).await
    }

    pub(crate) async fn run_with(
        &self,
        configure: impl FnOnce(ImagesConfig) -> ImagesConfig,
        image: &str,
        policy: &str,
    ) -> Observed {
        self.watch(configure(ImagesConfig::default()), image, policy, |seen| seen.exit_code().is_some()).await
    }

    /// Applies a pod that cannot run, and waits until it reports the reason.
    pub(crate) async fn run_until_failure(&self, image: &str, policy: &str) -> Observed {
        self.watch(ImagesConfig::default(), image, policy, |seen| {
            let (reason, _) = seen.waiting();
            !matches!(&*reason, "" | "ContainerCreating" | "PodInitializing")
        })
        .await
    }

    pub(crate) async fn run_until_waiting(&self, image: &str, policy: &str, reason: &str) -> Observed {
        self.watch(ImagesConfig::default(), image, policy, |seen| seen.waiting().0 == reason).await
    }

    pub(crate) async fn watch(
        &self,
        config: ImagesConfig,
        image: &str,
        policy: &str,
        is_done: impl Fn(&Observed) -> bool,
    ) -> Observed {
        let node = self.start_kubelet(config);
        let updates = node.watch();
        let pod = self.apply(&node, image, policy);
        let mut seen = Observed::new(updates, pod);
        seen.until(is_done).await;
        node.shutdown().await.expect("clean shutdown");
        seen
    }
}

/// Observed status and events of a pod's only container.
#[derive(Debug)]
pub(crate) struct Observed {
    updates: Receiver<NodeUpdate>,
    pod: PodUid,
    status: ContainerStatus,
    events: Vec<(String, String)>,
}

impl Observed {
    pub(crate) fn new(updates: Receiver<NodeUpdate>, pod: PodHandle) -> Self {
        Self { updates, pod: pod.uid, status: ContainerStatus::default(), events: Vec::new() }
    }

    pub(crate) async fn until(&mut self, is_done: impl Fn(&Self) -> bool) {
        let wait = async {
            while !is_done(self) {
                match self.updates.recv().await.expect("the agent is running") {
                    NodeUpdate::Event { event, .. } if event.pod == self.pod => {
                        self.events.push((event.reason.to_string(), event.message.clone()));
                    }
                    NodeUpdate::Status { pod, status, .. } if pod == self.pod => {
                        self.status = status.container_statuses[0].clone();
                    }
                    _ => {}
                }
            }
        };
        let done = tokio::time::timeout(TIMEOUT, wait).await.is_ok();
        assert!(done, "stuck at {:?} after {:?}", self.status, self.events);
    }

    pub(crate) fn exit_code(&self) -> Option<i32> {
        match &self.status.state {
            ContainerState::Terminated(ended) => Some(ended.exit_code),
            _ => None,
        }
    }

    pub(crate) fn is_running(&self) -> bool {
        matches!(self.status.state, ContainerState::Running { .. })
    }

    pub(crate) fn image_id(&self) -> &str {
        &self.status.image_id
    }

    /// Returns the reason and message of the waiting state.
    pub(crate) fn waiting(&self) -> (String, String) {
        match &self.status.state {
            ContainerState::Waiting { reason, message } => (reason.to_string(), message.clone()),
            _ => Default::default(),
        }
    }

    /// Returns the messages of all events with the given reason.
    pub(crate) fn events(&self, reason: &str) -> Vec<&str> {
        self.events.iter().filter(|(known, _)| known == reason).map(|(_, message)| message.as_str()).collect()
    }
}
