//! Tests of the agent's side of updates. A shell script stands in for the worker.

use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use husk_api::system_update::{ALLOW_DOWNGRADE, STAGE_ONLY, STATUS, URL, VERSION_LABEL};
use husk_apiserver::{Memory, NODES, NodeReport, Objects, SystemUpdates as _};
use husk_update::{Install, Operation, Phase, Reply, RunDir, Slot, Status};
use serde_json::{Value, json};

use super::Workers;
use super::node::{request, set_status};

fn workers(dir: &Path, script: &str) -> Workers {
    fs::write(dir.join("worker.sh"), script).expect("written");
    Workers { run_dir: RunDir::new(&dir.join("run")), command: ("sh".into(), dir.join("worker.sh").into()) }
}

fn status(version: &str) -> Status {
    Status::new("virt", version.parse().expect("a version"), Slot::A)
}

async fn until(description: &str, condition: impl AsyncFn() -> bool) {
    for _ in 0..6000 {
        if condition().await {
            return;
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    panic!("timed out waiting until {description}");
}

#[test]
fn annotations_form_a_request() {
    let parse = |annotations: Value| request(&json!({"metadata": {"annotations": annotations}}));
    assert_eq!(parse(Value::Null), Ok(None));
    assert_eq!(parse(json!({URL: "", STAGE_ONLY: "true"})), Ok(None));
    let install = Install { url: Some("http://a/b".into()), allow_downgrade: false, stage_only: true };
    assert_eq!(parse(json!({URL: "http://a/b", STAGE_ONLY: "true", ALLOW_DOWNGRADE: "false"})), Ok(Some(install)));
    assert!(parse(json!({URL: "http://a/b", STAGE_ONLY: "yes"})).is_err());
}

#[test]
fn version_becomes_a_valid_label() {
    let (mut node, status) = (json!({"metadata": {}}), status("1.2.0-rc.1+build.7"));
    assert!(set_status(&mut node, &status));
    assert_eq!(node["metadata"]["labels"][VERSION_LABEL], "1.2.0-rc.1_build.7");
    assert!(!set_status(&mut node, &status));
}

#[tokio::test]
async fn worker_gets_body_and_may_die() {
    let dir = tempfile::tempdir().expect("temp dir");
    let upload = Operation::Upload { offset: 0, allow_downgrade: false };
    let counting = workers(dir.path(), r#"echo "{\"uploaded\": $(wc -c)}""#);
    assert_eq!(counting.perform(upload, vec![0_u8; 300_000].into()).await, Reply::Uploaded(300_000));
    let failing = workers(dir.path(), "exit 1");
    assert!(matches!(failing.perform(Operation::Switch, Bytes::new()).await, Reply::Failed(_)));
}

#[tokio::test]
async fn node_shows_status_and_starts_worker() {
    let dir = tempfile::tempdir().expect("temp dir");
    let workers = workers(dir.path(), r#"echo "$1" >> "$0.log"; echo '"done"'"#);
    let (objects, key) = (Objects::new(Arc::new(Memory::default())), NODES.key("", "n"));
    objects.report_node(&NodeReport { name: "n".into(), ..NodeReport::default() }).await.expect("a Node");
    let mut status = status("1.0.0");
    workers.run_dir.publish(&status).expect("published");
    let task = tokio::spawn(workers.clone().serve_node(objects.clone(), "n".into()));
    for phase in [Phase::Idle, Phase::Staged] {
        status.phase = phase;
        workers.run_dir.publish(&status).expect("published");
        let is_shown = async || {
            let node = objects.get(&key).await.expect("a store").expect("a Node");
            node["metadata"]["annotations"][STATUS].as_str().is_some_and(|text| text.contains(&phase.to_string()))
        };
        until("the Node shows the phase", is_shown).await;
    }
    let log = dir.path().join("worker.sh.log");
    assert!(!log.exists());
    for (url, expected) in [("http://a/b", r#"{"reconcile":{"url":"http://a/b""#), ("", r#"{"reconcile":null}"#)] {
        let annotate = |node: &mut Value| {
            node["metadata"]["annotations"][URL] = url.into();
            true
        };
        objects.update(&key, annotate).await.expect("annotated");
        until("the worker runs", async || fs::read_to_string(&log).is_ok_and(|text| text.contains(expected))).await;
    }
    assert_eq!(fs::read_to_string(&log).expect("a log").lines().count(), 2);
    task.abort();
}
