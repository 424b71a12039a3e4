//! Tests of the agent's public API, with a guest that never exits by itself.

use std::cell::Cell;
use std::path::Path;
use std::time::Duration;

use husk_core::status::{ContainerState, ContainerStatus, Phase};
use husk_node::{Kubelet, KubeletConfig, NodeUpdate};
use k8s_openapi::api::core::v1::Pod;
use serde_json::json;
use tokio::sync::broadcast::Receiver;
use tokio::sync::broadcast::error::RecvError;

use crate::cost::SLEEPER;

const POD: &str = "
apiVersion: v1
kind: Pod
metadata: {name: endless, namespace: default, uid: u-1}
spec:
  volumes: [{name: data, emptyDir: {}}]
  containers:
  - {name: app, image: endless.wat, volumeMounts: [{name: data, mountPath: /data, subPath: a/b}]}
";

const GUEST: &str = r#"(module (memory (export "memory") 1) (func (export "_start") (loop (br 0))))"#;

pub(crate) fn node(dir: &Path) -> Kubelet {
    std::fs::write(dir.join("endless.wat"), GUEST).expect("written");
    let config = KubeletConfig::new(dir.join("data"), "test");
    Kubelet::start(config, None).expect("an agent")
}

fn pod() -> Pod {
    let decoded = husk_api::decode(POD, "pod.yaml");
    let document = decoded.documents.first().unwrap_or_else(|| panic!("{:?}", decoded.errors));
    let mut pod = husk_api::pod_of(&document.object).expect("a pod");
    husk_api::default_pod(&mut pod);
    pod
}

/// Waits for a matching update, and panics on timeout.
pub(crate) async fn until(updates: &mut Receiver<NodeUpdate>, wanted: impl Fn(&NodeUpdate) -> bool) {
    let wait = async { while !wanted(&updates.recv().await.expect("the agent is running")) {} };
    tokio::time::timeout(Duration::from_secs(60), wait).await.expect("in time");
}

async fn until_running(updates: &mut Receiver<NodeUpdate>) {
    until(updates, |notice| matches!(notice, NodeUpdate::Status { status, .. } if status.phase == Phase::Running))
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn misspelt_key_holds_only_a_pod_of_a_cluster() {
    let dir = tempfile::tempdir().expect("temp dir");
    let node = node(dir.path());
    let mut updates = node.watch();

    let mut own = pod();
    own.metadata.annotations = Some([("husk.dev/tsl".into(), "a".into())].into());
    let mut replica = own.clone();
    replica.metadata.annotations.get_or_insert_default().insert(husk_api::replica::ANNOTATION.into(), "true".into());
    (replica.metadata.name, replica.metadata.uid) = (Some("replica".into()), Some("u-2".into()));

    node.apply(replica, dir.path().to_owned());
    let waits = |it: &ContainerStatus| matches!(&it.state, ContainerState::Waiting { message, .. } if message.contains("husk.dev/tls?"));
    until(
        &mut updates,
        |it| matches!(it, NodeUpdate::Status { status, .. } if status.container_statuses.iter().any(waits)),
    )
    .await;

    node.apply(own, dir.path().to_owned());
    until_running(&mut updates).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn force_deleted_pod_leaves_no_files() {
    let dir = tempfile::tempdir().expect("temp dir");
    let node = node(dir.path());
    let mut updates = node.watch();
    let handle = node.apply(pod(), dir.path().to_owned());
    until_running(&mut updates).await;
    assert!(dir.path().join("data/pods/u-1/volumes/data/a/b").is_dir());
    node.delete(&handle.uid, Some(0));
    until(&mut updates, |notice| matches!(notice, NodeUpdate::Gone { .. })).await;
    node.shutdown().await.expect("clean shutdown");
    assert!(!dir.path().join("data/pods/u-1").exists());
    while updates.try_recv().is_ok() {}
    assert!(matches!(updates.recv().await, Err(RecvError::Closed)));
}

#[tokio::test(flavor = "multi_thread")]
async fn immediately_deleted_pod_leaves_no_files() {
    let dir = tempfile::tempdir().expect("temp dir");
    let node = node(dir.path());
    let handle = node.apply(pod(), dir.path().to_owned());
    node.delete(&handle.uid, Some(0));
    node.shutdown().await.expect("clean shutdown");
    assert!(!dir.path().join("data/pods/u-1").exists());
}

/// A status covers all containers, so one for each start would make the work grow with their square.
#[tokio::test]
async fn containers_that_start_together_share_statuses() {
    const CONTAINERS: usize = 200;

    let dir = tempfile::tempdir().expect("temp dir");
    let node = node(dir.path());
    std::fs::write(dir.path().join("sleeper.wat"), SLEEPER).expect("written");
    let containers = (0..CONTAINERS).map(|number| json!({"name": format!("c{number}"), "image": "sleeper.wat"}));
    let spec = json!({"containers": containers.collect::<Vec<_>>()});
    let pod = json!({"metadata": {"name": "wide", "namespace": "default", "uid": "wide"}, "spec": spec});
    let mut pod = serde_json::from_value(pod).expect("a pod");
    husk_api::default_pod(&mut pod);

    let mut updates = node.watch();
    let statuses = Cell::new(0);
    node.apply(pod, dir.path().to_owned());
    until(&mut updates, |update| {
        let NodeUpdate::Status { status, .. } = update else { return false };
        statuses.set(statuses.get() + 1);
        status.phase == Phase::Running
    })
    .await;

    println!("{} statuses", statuses.get());
    assert!(statuses.get() < CONTAINERS / 2);
    node.shutdown().await.expect("clean shutdown");
}

#[tokio::test(flavor = "multi_thread")]
async fn image_update_keeps_the_sandbox() {
    let dir = tempfile::tempdir().expect("temp dir");
    let node = node(dir.path());
    let mut updates = node.watch();
    node.apply(pod(), dir.path().to_owned());
    until_running(&mut updates).await;
    let mut changed = pod();
    changed.spec.as_mut().expect("a spec").containers[0].image = Some("./endless.wat".into());
    node.apply(changed, dir.path().to_owned());
    // The container is stopped and restarted with the new image, in the existing sandbox.
    until(&mut updates, |notice| match notice {
        NodeUpdate::Event { event, .. } => &*event.reason == "Started" && event.count == 2,
        _ => false,
    })
    .await;
    node.shutdown().await.expect("clean shutdown");
    assert!(!dir.path().join("data/pods/u-1").exists());
}
