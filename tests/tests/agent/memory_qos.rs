//! `memoryReservationPolicy`: node memory that is reserved for pods that requested it but do not use it yet.

use std::fs;

use husk_test_support::world::{World, shell};
use serde_json::{Value, json};

/// A module that allocates memory until it is killed.
const HOG: &str = r#"(module (memory (export "memory") 1)
    (func (export "_start") (loop $l (drop (memory.grow (i32.const 16))) (br $l))))"#;

/// Starts an agent with 64 MiB of allocatable memory and no eviction threshold.
pub(super) fn small_node(policy: &str) -> World {
    let no_eviction = "evictionHard: {memory.available: 0%}";
    let mut world = World::configured(no_eviction);
    let node = world.get("/api/v1/nodes/edge-7").expect("a response").ok();
    let capacity = node["status"]["capacity"]["memory"].as_str().expect("an amount");
    let reserved = husk_core::quantity::Quantity::parse(capacity).expect("a quantity").value() - (64 << 20);
    world.kill();
    world.configure(&format!(
        "systemReserved: {{memory: {reserved}}}\n{no_eviction}\nmemoryReservationPolicy: {policy}\n"
    ));
    world.start();
    world
}

/// Runs a memory hog until it is OOM-killed, and returns the termination message.
fn hog_termination_message(world: &mut World) -> String {
    fs::write(world.path("hog.wat"), HOG).expect("written");
    let image = world.path("hog.wat").display().to_string();
    let spec = json!({"restartPolicy": "Never", "containers": [{"name": "app", "image": image}]});
    world.create("hog", &spec);
    let pod = world.pod_until("hog", |pod| pod["status"]["phase"] == "Failed");
    let ended = &pod["status"]["containerStatuses"][0]["state"]["terminated"];
    assert_eq!((&ended["reason"], &ended["exitCode"]), (&json!("OOMKilled"), &json!(137)), "{ended}");
    ended["message"].as_str().expect("a message").to_owned()
}

fn guaranteed() -> Value {
    let mut spec = shell("sleep 100000");
    spec["containers"][0]["resources"] = json!({"limits": {"cpu": "10m", "memory": "40Mi"}});
    spec
}

// spec: RES-10
#[test]
fn memory_is_reserved_for_guaranteed_pods() {
    let mut world = small_node("TieredReservation");
    world.create("guaranteed", &guaranteed());
    world.wait_until_running("guaranteed");
    let message = hog_termination_message(&mut world);
    assert!(message.contains("memory limit of the node") && message.contains("reserved for other pods"), "{message}");
    world.delete("guaranteed");
    world.until("it is gone", |world| world.pod("guaranteed").is_none().then_some(()));
    world.delete("hog");
    world.until("it is gone", |world| world.pod("hog").is_none().then_some(()));
    let message = hog_termination_message(&mut world);
    assert!(!message.contains("reserved for other pods"), "no other pod exists: {message}");
}

#[test]
fn policy_none_reserves_no_memory() {
    let mut world = small_node("None");
    world.create("guaranteed", &guaranteed());
    world.wait_until_running("guaranteed");
    let message = hog_termination_message(&mut world);
    assert!(message.contains("memory limit of the node") && !message.contains("reserved"), "{message}");
}
