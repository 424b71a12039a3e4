//! The generated selector and labels of Jobs, and the updates that a Job allows.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use async_trait::async_trait;
use husk_api::RawObject;
use husk_apiserver::{
    Expected, JOBS, Key, Memory, NodeInfo, Object, ObjectRef, Objects, Registry, Scope, Snapshot, Storage,
    StorageError, Watch, WriteOptions,
};
use serde_json::{Value, json};

use super::{create, web, workload, yaml};
use crate::it::client::{MERGE, STRATEGIC};
use crate::it::server::Server;

#[track_caller]
fn assert_generated(job: &Value) {
    let (name, uid) = (&job["metadata"]["name"], &job["metadata"]["uid"]);
    let labels = json!({
        "app": "web",
        "batch.kubernetes.io/job-name": name, "job-name": name,
        "batch.kubernetes.io/controller-uid": uid, "controller-uid": uid,
    });
    assert_eq!(job["spec"]["template"]["metadata"]["labels"], labels);
    assert_eq!(job["metadata"]["labels"], labels);
    assert_eq!(job["spec"]["selector"], json!({"matchLabels": {"batch.kubernetes.io/controller-uid": uid}}));
}

#[tokio::test]
async fn selector_is_generated_unless_manual() {
    let server = Server::start().await;
    let client = server.client();
    assert_generated(&create(&client, "Job", "").await);
    assert_generated(&create(&client, "Job", "metadata: {name: null, generateName: run-}").await);
    let manual = "metadata: {name: manual}, spec: {manualSelector: true, selector: {matchLabels: {app: web}}}";
    assert_eq!(create(&client, "Job", manual).await["spec"]["template"]["metadata"]["labels"], json!({"app": "web"}));
}

/// Storage in which the name of the first Job is already in use.
#[derive(Default)]
struct Colliding {
    memory: Memory,
    has_collided: AtomicBool,
}

#[async_trait]
impl Storage for Colliding {
    fn revision(&self) -> u64 {
        self.memory.revision()
    }

    async fn read(&self, key: &Key) -> Result<Option<Object>, StorageError> {
        self.memory.read(key).await
    }

    async fn snapshot(&self, scope: &Scope, after: Option<&Key>) -> Result<Snapshot, StorageError> {
        self.memory.snapshot(scope, after).await
    }

    async fn write(&self, key: &Key, expected: Expected, object: Value) -> Result<Object, StorageError> {
        if object["kind"] == "Job" && !self.has_collided.swap(true, Ordering::Relaxed) {
            return Err(StorageError::Conflict);
        }
        self.memory.write(key, expected, object).await
    }

    async fn erase(&self, key: &Key, revision: u64) -> Result<Object, StorageError> {
        self.memory.erase(key, revision).await
    }

    fn watch(&self, scope: Scope, since: u64) -> Result<Watch, StorageError> {
        self.memory.watch(scope, since)
    }
}

#[tokio::test]
async fn labels_follow_a_retried_name() {
    let storage = Arc::new(Colliding::default());
    let registry = Registry::new(Objects::new(storage.clone()), NodeInfo::default());
    registry.create_default_namespaces().await.expect("created");
    let job = RawObject { value: workload("Job", "metadata: {name: null, generateName: run-}"), repeated: Vec::new() };
    let written = registry.create(ObjectRef::new(&JOBS, "default", ""), job, &WriteOptions::default()).await;
    assert_generated(&written.expect("created").object);
    assert!(storage.has_collided.load(Ordering::Relaxed));
}

#[tokio::test]
async fn suspended_job_accepts_placement_and_resources() {
    let server = Server::start().await;
    let client = server.client();
    create(&client, "Job", "spec: {suspend: true}").await;
    let patch = async |spec: &str| {
        client.patch(&web("Job"), STRATEGIC, &yaml(&format!("spec: {{template: {{spec: {{{spec}}}}}}}"))).await.code
    };
    assert_eq!(patch("nodeSelector: {a: b}, containers: [{name: app, resources: {limits: {cpu: 1}}}]").await, 200);
    assert_eq!(patch("containers: [{name: app, image: 'app:2'}]").await, 422);
    client.patch(&(web("Job") + "/status"), MERGE, &yaml("status: {active: 1}")).await.ok();
    assert_eq!(patch("nodeSelector: {a: c}").await, 422);
}

#[tokio::test]
async fn indexed_completions_change_with_parallelism() {
    let server = Server::start().await;
    let client = server.client();
    create(&client, "Job", "spec: {completionMode: Indexed}").await;
    let (_, _, message) = client.patch(&web("Job"), MERGE, &yaml("spec: {completions: 3}")).await.error();
    assert!(message.contains("can only be modified in tandem with spec.parallelism"), "{message}");
    client.patch(&web("Job"), MERGE, &yaml("spec: {completions: 3, parallelism: 3}")).await.ok();
}
