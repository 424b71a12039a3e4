//! Test fixture: an agent, its pods, and the updates that it publishes about them.

use std::fmt::Write;
use std::net::Ipv4Addr;
use std::time::Duration;

use husk_core::io::PodUid;
use husk_core::status::PodStatus;
use husk_node::{Kubelet, KubeletConfig, NodeUpdate};
use tokio::sync::broadcast::Receiver;

/// A guest that sleeps forever.
const GUEST: &str = r#"(module
  (import "wasi_snapshot_preview1" "poll_oneoff" (func $poll (param i32 i32 i32 i32) (result i32)))
  (memory (export "memory") 1)
  (func (export "_start")
    (i32.store (i32.const 16) (i32.const 1))
    (i64.store (i32.const 24) (i64.const 3600000000000))
    (loop (drop (call $poll (i32.const 0) (i32.const 64) (i32.const 128) (i32.const 192))) (br 0))))"#;

/// Timeout after which a test is considered stuck.
const TIMEOUT: Duration = Duration::from_secs(120);

/// Fields of a probe that must not time out. A busy machine can exceed the default timeout of one second.
pub(crate) const EVERY_SECOND: &str = "periodSeconds: 1, timeoutSeconds: 100";

/// An agent with its own temporary directory.
pub(crate) struct Node {
    node: Kubelet,
    updates: Receiver<NodeUpdate>,
    /// Updates received so far.
    seen: Vec<NodeUpdate>,
    dir: tempfile::TempDir,
}

impl Node {
    pub(crate) fn start() -> Self {
        let dir = tempfile::tempdir().expect("temp dir");
        std::fs::write(dir.path().join("sleeper.wat"), GUEST).expect("written");
        let config = KubeletConfig::new(dir.path().join("data"), "test");
        let node = Kubelet::start(config, None).expect("an agent");
        Self { updates: node.watch(), node, seen: Vec::new(), dir }
    }

    /// Applies a pod whose containers have these names and additional fields.
    pub(crate) fn apply(&self, name: &str, containers: &[(&str, String)]) -> PodUid {
        let mut manifest = format!(
            "apiVersion: v1\nkind: Pod\nmetadata: {{name: {name}, namespace: default, uid: {name}}}\nspec:\n  \
             terminationGracePeriodSeconds: 1\n  containers:\n"
        );
        for (name, more) in containers {
            writeln!(manifest, "  - {{name: {name}, image: sleeper.wat, {more}}}").expect("in memory");
        }
        let decoded = husk_api::check(&manifest, "pod.yaml");
        assert!(decoded.errors.is_empty() && decoded.warnings.is_empty(), "{:?}", (decoded.errors, decoded.warnings));
        let mut pod = husk_api::pod_of(&decoded.documents[0].object).expect("a pod");
        husk_api::default_pod(&mut pod);
        self.node.apply(pod, self.dir.path().to_owned()).uid
    }

    /// Deletes a pod and waits until the agent has forgotten it.
    pub(crate) async fn delete(&mut self, pod: &PodUid) {
        self.node.delete(pod, Some(0));
        self.wait_for_update(|notice| {
            matches!(notice, NodeUpdate::Forgotten { pod: gone, .. } if gone == pod).then_some(())
        })
        .await;
    }

    pub(crate) async fn shutdown(self) {
        self.node.shutdown().await.expect("clean shutdown");
    }

    /// Waits for the pod's IP address.
    pub(crate) async fn wait_for_address(&mut self, pod: &PodUid) -> Ipv4Addr {
        self.wait_for_status(pod, |status| status.pod_ips.first().map(|ip| ip.parse().expect("an address"))).await
    }

    /// Waits until that container is ready.
    pub(crate) async fn wait_until_ready(&mut self, pod: &PodUid, container: &str) {
        self.wait_for_status(pod, |status| is_ready(status, container).then_some(())).await;
    }

    /// Waits for the first event with the given reason, and returns its message.
    pub(crate) async fn wait_for_event(&mut self, pod: &PodUid, container: &str, reason: &str) -> String {
        self.wait_for_update(|notice| event(notice, pod, container, reason)).await
    }

    /// Waits for an `Unhealthy` event whose message starts with `message`.
    pub(crate) async fn wait_for_unhealthy(&mut self, pod: &PodUid, container: &str, message: &str) {
        let has_prefix = |text: String| text.starts_with(message).then_some(());
        self.wait_for_update(|notice| event(notice, pod, container, "Unhealthy").and_then(has_prefix)).await;
    }

    /// Returns the agent's metrics as text.
    pub(crate) fn metrics(&self) -> String {
        self.node.metrics().text()
    }

    /// Discards the updates that are queued.
    pub(crate) fn drain(&mut self) {
        while self.updates.try_recv().is_ok() {}
    }

    /// Returns whether such an event has been received.
    pub(crate) fn had_event(&self, pod: &PodUid, container: &str, reason: &str) -> bool {
        self.seen.iter().any(|notice| event(notice, pod, container, reason).is_some())
    }

    /// Returns whether the container has ever been reported ready.
    pub(crate) fn was_ready(&self, pod: &PodUid, container: &str) -> bool {
        self.seen.iter().any(
            |notice| matches!(notice, NodeUpdate::Status { pod: uid, status, .. } if uid == pod && is_ready(status, container)),
        )
    }

    async fn wait_for_status<T>(&mut self, pod: &PodUid, wanted: impl Fn(&PodStatus) -> Option<T>) -> T {
        self.wait_for_update(|notice| match notice {
            NodeUpdate::Status { pod: uid, status, .. } if uid == pod => wanted(status),
            _ => None,
        })
        .await
    }

    /// Returns the first match among past and future updates.
    async fn wait_for_update<T>(&mut self, wanted: impl Fn(&NodeUpdate) -> Option<T>) -> T {
        if let Some(found) = self.seen.iter().find_map(&wanted) {
            return found;
        }
        let wait = async {
            loop {
                let notice = self.updates.recv().await.expect("the agent is running");
                let found = wanted(&notice);
                self.seen.push(notice);
                if let Some(found) = found {
                    return found;
                }
            }
        };
        let found = tokio::time::timeout(TIMEOUT, wait).await;
        found.unwrap_or_else(|_| panic!("timed out; received: {:?}", self.seen))
    }
}

fn is_ready(status: &PodStatus, container: &str) -> bool {
    status.container_statuses.iter().any(|status| status.name == container && status.ready)
}

fn event(notice: &NodeUpdate, pod: &PodUid, container: &str, reason: &str) -> Option<String> {
    let NodeUpdate::Event { event, .. } = notice else { return None };
    let is_match = event.pod == *pod && event.container() == Some(container) && &*event.reason == reason;
    is_match.then(|| event.message.clone())
}
