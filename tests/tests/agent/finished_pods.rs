//! The guarantees that workload controllers need: a pod's outcome lasts as long as its object.

use husk_test_support::world::{PODS, World, restarts, shell};
use serde_json::{Value, json};

const EXIT_ON_TERM: &str = "trap 'exit 3' TERM; echo ready; while true; do sleep 0.1; done";

/// Creates a pod that has a finalizer and is never restarted.
fn create_kept(world: &World, name: &str, script: &str) {
    let mut spec = shell(script);
    (spec["restartPolicy"], spec["terminationGracePeriodSeconds"]) = ("Never".into(), 600.into());
    let metadata = json!({"name": name, "finalizers": ["example.com/keep"]});
    world.send("POST", PODS, &json!({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec})).ok();
}

fn patch_metadata(world: &World, name: &str, metadata: Value) {
    world.send("PATCH", &format!("{PODS}/{name}"), &json!({"metadata": metadata})).ok();
}

fn wait_for_output(world: &mut World, name: &str) {
    world.wait_until_running(name);
    world.until(name, |world| world.container_log(name, "app").filter(|log| log.contains("ready")));
}

fn terminated(pod: &Value) -> &Value {
    &pod["status"]["containerStatuses"][0]["state"]["terminated"]
}

fn wait_until_failed(world: &mut World, name: &str) -> Value {
    world.pod_until(name, |pod| pod["status"]["phase"] == "Failed")
}

#[test]
fn finalizer_keeps_outcome_of_deleted_pod() {
    let mut world = World::configured("maxPods: 3\n");
    let stubborn = "trap '' TERM; echo ready; while true; do sleep 0.1; done";
    for (name, script) in [("graceful", EXIT_ON_TERM), ("forced", stubborn), ("interrupted", stubborn)] {
        create_kept(&world, name, script);
        wait_for_output(&mut world, name);
    }
    create_kept(&world, "pending", "exit 0");
    for name in ["pending", "graceful", "interrupted"] {
        world.delete(name);
    }
    world.send("DELETE", &format!("{PODS}/forced"), &json!({"gracePeriodSeconds": 0})).ok();
    let mut outcomes = vec![("pending", Value::Null), ("graceful", json!(3)), ("forced", json!(137))];
    for round in 0..3 {
        if round > 0 {
            world.kill();
            world.start();
        }
        if round == 1 {
            outcomes.push(("interrupted", json!(137)));
        }
        for (name, code) in &outcomes {
            let pod = wait_until_failed(&mut world, name);
            assert_eq!(terminated(&pod)["exitCode"], *code, "round {round}: {pod}");
        }
    }
    for (name, _) in outcomes {
        patch_metadata(&world, name, json!({"finalizers": null}));
        world.wait_until_gone(name);
    }
}

#[test]
fn finished_pods_free_their_place_and_never_run_again() {
    // Most of the pods exceed the threshold, so the node deletes them and only their finalizers keep them.
    let mut world = World::configured("maxPods: 2\nhusk: {terminatedPodGCThreshold: 3}\n");
    let names: Vec<String> = (0..12).map(|index| format!("p{index}")).collect();
    names.iter().for_each(|name| create_kept(&world, name, "exit 7"));
    let outcomes = |world: &mut World| -> Vec<Value> {
        let outcome = |pod: Value| json!([terminated(&pod)["exitCode"], terminated(&pod)["containerID"]]);
        names.iter().map(|name| outcome(wait_until_failed(world, name))).collect()
    };
    let first = outcomes(&mut world);
    assert!(first.iter().all(|outcome| outcome[0] == 7 && outcome[1].is_string()), "{first:?}");
    for round in ["a", "b"] {
        names.iter().for_each(|name| patch_metadata(&world, name, json!({"labels": {"round": round}})));
        // This pod starts only after the node has handled the changes above.
        create_kept(&world, round, "exit 7");
        wait_until_failed(&mut world, round);
        assert_eq!(outcomes(&mut world), first);
        world.kill();
        world.start();
        assert_eq!(outcomes(&mut world), first);
    }
}

#[test]
fn metadata_changes_do_not_restart_pod() {
    let mut world = World::new(&[]);
    world.create("web", &shell("sleep 1000"));
    let before = world.wait_until_running("web");
    let owner = json!({"apiVersion": "example.com/v1", "kind": "Owner", "name": "a", "uid": "1", "controller": true});
    for metadata in [
        json!({"labels": {"a": "b"}, "finalizers": ["example.com/keep"], "ownerReferences": [owner]}),
        json!({"labels": null, "finalizers": null, "ownerReferences": null}),
    ] {
        patch_metadata(&world, "web", metadata);
    }
    world.create("later", &shell("sleep 1000"));
    world.wait_until_running("later");
    let after = world.wait_until_running("web");
    let id = |pod: &Value| pod["status"]["containerStatuses"][0]["containerID"].clone();
    assert_eq!((id(&after), restarts(&after)), (id(&before), 0));
}

#[test]
fn pending_pod_stays_pending_after_restart() {
    let mut world = World::configured("maxPods: 1\n");
    world.create("first", &shell("sleep 1000"));
    world.wait_until_running("first");
    world.create("second", &shell("sleep 1000"));
    world.event("second", "FailedScheduling", "Too many pods");
    assert_eq!(world.terminate(), Some(0));
    world.start();
    world.wait_until_running("first");
    let second = world.pod("second").expect("the pod exists");
    assert_eq!(second["status"]["conditions"][0]["reason"], "Unschedulable", "{second}");
    world.delete("first");
    world.wait_until_running("second");
}
