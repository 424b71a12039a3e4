//! Counts the allocations on a pod's way through the registry and the store. The journal's thread is not counted.

use std::sync::Arc;

use husk_api::object::canonical_status;
use husk_api::{WallClockEpoch, parse_json};
use husk_apiserver::{NodeInfo, Object, ObjectRef, Objects, PODS, Registry, WriteOptions};
use husk_core::Instant;
use husk_core::status::{ContainerStatus, Phase, PodStatus};
use husk_node::host::clock::Clock;
use husk_store::{Opened, Options, Store};
use husk_test_support::counting::{Counting, allocations, total_bytes};
use serde_json::json;
use tokio::runtime::{Builder, Runtime};

use crate::pod_object::{State, encode_status};
use crate::state::boot::boot;
use crate::state::storage::StoreStorage;
use crate::state::wear::{self, Wear};

#[global_allocator]
static ALLOCATOR: Counting = Counting;

/// The measured steps, with the maximum numbers of their allocations and of their copies of one value of the spec.
const STEPS: [(&str, u64, i64); 3] = [("creation", 420, 9), ("status", 80, 0), ("read", 12, 1)];
/// Length of a value that outweighs all other allocations of a step.
const LARGE: i64 = 1 << 20;

struct Cost {
    allocations: u64,
    bytes: i64,
}

fn measure(runtime: &Runtime, step: impl Future<Output = ()>) -> Cost {
    let before = total_bytes();
    let (allocations, ()) = allocations(|| runtime.block_on(step));
    Cost { allocations, bytes: total_bytes() - before }
}

fn running() -> State {
    let status = PodStatus {
        phase: Phase::Running,
        pod_ips: vec!["192.0.2.2".into()],
        start_time: Some(Instant::ZERO),
        container_statuses: vec![ContainerStatus { name: "app".into(), ..ContainerStatus::default() }],
        ..PodStatus::default()
    };
    State { status: Arc::new(status), views: Arc::new([]), deletion: None }
}

fn next_status(pod: &Object, state: &State) -> Option<Vec<u8>> {
    let wall = WallClockEpoch(jiff::Timestamp::UNIX_EPOCH);
    encode_status(pod.meta(), pod.pod_spec(), pod.pod_status(), state, &wall, &[[192_u8, 0, 2, 1].into()], None)
}

/// Returns the costs of [`STEPS`] for a pod that has `value` in its environment.
fn costs(value: &str) -> [Cost; 3] {
    let dir = tempfile::tempdir().expect("a directory");
    let runtime = Builder::new_current_thread().enable_all().build().expect("a runtime");
    let registry = runtime.block_on(async {
        let Opened { store, now, .. } =
            Store::open(&dir.path().join("state.redb"), Options::new(boot())).expect("a store");
        let clock = Clock::starting_at(now);
        let wear = Wear::new(wear::budget(None, 0), &store, clock);
        let storage = StoreStorage::new(Arc::new(store), clock, tokio::sync::watch::channel(0).1, Arc::default(), wear);

        let node = NodeInfo { node_name: "edge-7".into(), ..NodeInfo::default() };
        let registry = Registry::new(Objects::new(Arc::new(storage)), node);
        registry.create_default_namespaces().await.expect("stored");
        registry
    });

    let container = json!({"name": "app", "image": "app:1", "env": [{"name": "VALUE", "value": value}]});
    let pod =
        json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "web"}, "spec": {"containers": [container]}});
    let request = pod.to_string();
    let options = WriteOptions { field_manager: Some("kubectl".into()), ..WriteOptions::default() };
    let key = PODS.key("default", "web");
    let state = running();

    let creation = measure(&runtime, async {
        let pod = parse_json(request.as_bytes()).expect("JSON");
        registry.create_object(ObjectRef::new(&PODS, "default", ""), pod, &options).await.expect("valid");
    });
    let status = measure(&runtime, async {
        let written = registry.objects().update_status(&key, &mut |pod| next_status(pod, &state)).await;
        assert_eq!(written.expect("stored").expect("a pod").phase(), "Running");
    });
    let read = measure(&runtime, async {
        let pod = registry.objects().read(&key).await.expect("readable").expect("a pod");
        assert!(pod.to_json().len() > request.len());
    });
    [creation, status, read]
}

#[test]
fn pod_needs_few_allocations_and_copies() {
    let counts = costs("x").map(|cost| cost.allocations);
    let copies = costs(&"x".repeat(LARGE as usize)).map(|cost| cost.bytes / LARGE);
    println!("creation, status and read: {counts:?} allocations, {copies:?} copies of a value");

    for (index, (step, max_allocations, max_copies)) in STEPS.into_iter().enumerate() {
        assert!(counts[index] <= max_allocations, "{step}: {} allocations", counts[index]);
        assert!(copies[index] <= max_copies, "{step}: {} copies", copies[index]);
    }
}

/// The storage would parse and encode any other form again.
#[test]
fn status_is_encoded_in_stored_form() {
    let status = next_status(&Object::from_value(&json!({"metadata": {}})), &running()).expect("encoded");
    assert_eq!(canonical_status(status.clone()).expect("JSON"), status);
}

/// A changed spelling would send the condition to the node again with each status.
#[test]
fn client_condition_keeps_its_spelling() {
    let conditions = json!([{"type": "example.com/gate", "status": "True", "lastProbeTime": null}]);
    let pod = Object::from_value(&json!({"metadata": {}, "status": {"conditions": conditions}}));

    let status = next_status(&pod, &running()).expect("encoded");
    assert_eq!(parse_json(&status).expect("JSON").value["conditions"], conditions);
}
