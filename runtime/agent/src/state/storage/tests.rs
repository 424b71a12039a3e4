use std::time::Duration;

use husk_api::object::encode;
use husk_apiserver::{DEPLOYMENTS, NODES, PODS, SECRETS, SERVICES};
use husk_store::{Boot, Follow, Options};
use serde_json::json;
use tempfile::TempDir;

use super::*;
use crate::state::bounds::for_this_node;
use crate::state::wear::budget;

fn storage() -> (TempDir, StoreStorage) {
    let dir = TempDir::new().expect("a directory");
    let (sender, version) = watch::channel(0);
    let mut options = Options::new(Boot { id: "boot".into(), uptime: Duration::ZERO });
    options.on_change = Box::new(move |version| sender.send_modify(|latest| *latest = version));
    let options = Options { follow: Some(Follow::Periodically), bounds: for_this_node(), ..options };
    let opened = Store::open(&dir.path().join("state.redb"), options).expect("a store");

    let store = Arc::new(opened.store);
    let clock = Clock::starting_at(opened.now);
    let wear = Wear::new(budget(None, 0), &store, clock);
    (dir, StoreStorage::new(store, clock, version, Arc::default(), wear))
}

fn object(name: &str) -> Value {
    json!({"metadata": {"name": name, "namespace": "a", "uid": name}, "spec": {}})
}

#[tokio::test]
async fn pod_status_is_written_and_watched_without_copying_the_body() {
    let (_dir, storage) = storage();
    let key = PODS.key("a", "p");
    let created = storage.write(&key, Expected::Absent, object("p")).await.expect("stored");
    let transactions = storage.store.ended_transactions();

    let status = encode(&json!({"phase": "Running"}));
    let written = storage.write_status(&key, &created, status.clone()).await.expect("stored");
    assert_eq!((written.phase(), storage.store.ended_transactions()), ("Running", transactions));
    assert_eq!(storage.write_status(&key, &created, status).await, Err(StorageError::Conflict));

    for _ in 0..2 {
        let mut watch = storage.watch(PODS.scope(None), created.revision()).expect("a watch");
        let seen = watch.next_update().await.expect("a change").after.expect("a pod");
        assert!(std::ptr::eq(seen.body_bytes(), created.body_bytes()));
        assert!(std::ptr::eq(seen.status_bytes(), written.status_bytes()));
    }
}

#[tokio::test]
async fn durable_part_of_a_status_is_in_the_body() {
    let (_dir, storage) = storage();
    let extended = json!({"capacity": {"example.com/a": "1"}});
    for (resource, status, durable) in [
        (&DEPLOYMENTS, json!({"collisionCount": 1, "replicas": 2}), json!({"collisionCount": 1})),
        (&NODES, json!({"capacity": {"cpu": "1", "example.com/a": "1"}}), extended),
        (&SERVICES, json!({"loadBalancer": {}}), json!({"loadBalancer": {}})),
    ] {
        let key = resource.key("a", "o");
        let created = storage.write(&key, Expected::Absent, object("o")).await.expect("stored");
        let written = storage.write_status(&key, &created, encode(&status)).await.expect("stored");

        assert_eq!(written.to_value()["status"], status);
        assert_eq!(written.with_status(None).status().to_value(), durable);
    }
}

#[tokio::test]
async fn unreadable_text_is_not_stored() {
    let (_dir, storage) = storage();
    let mut deep = object("p");
    deep["spec"] = (0..200).fold(json!(0), |inner, _| json!({"a": inner}));

    assert!(storage.write(&PODS.key("a", "p"), Expected::Absent, deep).await.is_err());
    assert_eq!(storage.read(&PODS.key("a", "p")).await, Ok(None));
}

#[tokio::test]
async fn large_secrets_are_loaded_on_demand() {
    let (_dir, storage) = storage();
    let data = json!({"a": "x".repeat(400_000)});
    for name in ["a", "b", "c", "d", "e"] {
        let mut secret = object(name);
        secret["data"] = data.clone();
        secret["metadata"]["annotations"][husk_apiserver::LAST_APPLIED] = "x".repeat(9000).into();
        storage.write(&SECRETS.key("a", name), Expected::Absent, secret).await.expect("stored");
    }

    let snapshot = storage.snapshot(&SECRETS.scope(None), None).await.expect("a snapshot");
    let summary = snapshot.clone().summaries().flatten().find(Object::is_summary).expect("a body that is only on disk");
    assert!(summary.body_bytes().len() < 200);
    assert_eq!(snapshot.flatten().filter(|secret| secret.field("data").to_value() == data).count(), 5);

    let key = SECRETS.key("a", summary.name());
    let read = storage.read(&key).await.expect("readable").expect("a Secret");
    let deleted = storage.erase(&key, summary.revision()).await.expect("deleted");
    assert!(read.field("data").to_value() == data && deleted.same_body(&read));
}
