//! Containers under `restartPolicy: Never` run at most once, whenever the agent is killed.

use husk_core::Instant;
use husk_store::{Batch, Boot, Expect, ObjectKey, Options, Store};
use husk_test_support::world::{World, restarts, shell};
use serde_json::{Value, json};

use crate::agent::static_pods::write_manifest;

/// A pod that appends a line to the file `shared/NAME` each time it runs.
fn migration(world: &World, name: &str) -> Value {
    std::fs::create_dir_all(world.path("shared")).expect("a directory");
    let mut spec = shell(&format!("echo ran >> /shared/{name}; sleep 1000"));
    spec["restartPolicy"] = "Never".into();
    spec["volumes"] = json!([{"name": "shared", "hostPath": {"path": world.path("shared")}}]);
    spec["containers"][0]["volumeMounts"] = json!([{"name": "shared", "mountPath": "/shared"}]);
    spec
}

fn run_count(world: &World, name: &str) -> usize {
    std::fs::read_to_string(world.path("shared").join(name)).map_or(0, |text| text.lines().count())
}

fn assert_failed_after_one_run(world: &mut World, pod: &str, name: &str) {
    let failed = world.pod_until(pod, |pod| pod["status"]["phase"] == "Failed" || restarts(pod) > 0);
    let end = &failed["status"]["containerStatuses"][0]["state"]["terminated"];
    assert_eq!((&end["reason"], &end["exitCode"]), (&json!("AgentRestarted"), &json!(137)), "{failed}");
    assert_eq!(run_count(world, name), 1);
}

// spec: TERM-11
#[test]
fn never_policy_is_not_rerun_after_an_immediate_crash() {
    let mut world = World::new(&[]);
    for name in ["one", "two", "three"] {
        let uid = world.create(name, &migration(&world, name))["metadata"]["uid"].clone();
        // Do not poll the API, which reports a status only once it is on disk.
        world.until("the container has run", |world| (run_count(world, name) > 0).then_some(()));
        world.kill();
        world.start();
        world.until("it has failed or run again", |world| {
            (run_count(world, name) > 1 || world.pod(name)?["status"]["phase"] == "Failed").then_some(())
        });
        assert_eq!(run_count(&world, name), 1);
        assert_failed_after_one_run(&mut world, name, name);
        let directory = world.data.join("pods").join(uid.as_str().expect("a uid"));
        world.until("its volumes are removed", |_| (!directory.exists()).then_some(()));
    }
}

// spec: TERM-11, META-12
#[test]
fn static_pod_without_a_mirror_is_not_rerun_after_crash() {
    let mut world = World::new(&[]);
    let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "job"}, "spec": migration(&world, "job")});
    write_manifest(&world, "job.json", &pod.to_string());
    world.wait_until_running("job-edge-7");
    world.until("the container has run", |world| (run_count(world, "job") > 0).then_some(()));
    world.kill();
    // The state that a crash leaves between the pod's first record and its mirror pod.
    let id = std::fs::read_to_string("/proc/sys/kernel/random/boot_id").expect("a boot id").trim().to_owned();
    let options = Options::new(Boot { id, uptime: std::time::Duration::ZERO });
    let store = Store::open(&world.data.join("state.redb"), options).expect("not in use").store;
    let mirror = ObjectKey::new("pods", "default", "job-edge-7");
    store.commit(Instant::ZERO, Batch::new().delete(mirror, Expect::Present)).expect("deleted");
    drop(store);
    world.start();
    assert_failed_after_one_run(&mut world, "job-edge-7", "job");
}

// spec: TERM-10, TERM-11
#[test]
fn interrupted_job_runs_again_without_a_failure() {
    const JOBS: &str = "/apis/batch/v1/namespaces/default/jobs";
    let mut world = World::new(&[]);
    let script = "test -e /shared/job && exit; trap 'exit 0' TERM; echo ran > /shared/job; while :; do sleep 1; done";
    let mut pod = migration(&world, "job");
    pod["containers"] = shell(script)["containers"].take();
    pod["containers"][0]["volumeMounts"] = json!([{"name": "shared", "mountPath": "/shared"}]);
    pod["terminationGracePeriodSeconds"] = 60.into();

    let rule = json!({"action": "Ignore", "onPodConditions": [{"type": "DisruptionTarget"}]});
    let spec = json!({"backoffLimit": 0, "podFailurePolicy": {"rules": [rule]}, "template": {"spec": pod}});
    world.send("POST", JOBS, &json!({"metadata": {"name": "upload"}, "spec": spec})).ok();
    world.until("the container has run", |world| (run_count(world, "job") > 0).then_some(()));
    world.terminate();
    world.start();

    world.husk_stdout(&["wait", "job/upload", "--for=condition=Complete", "--timeout=180s"]);
    let pods = world.husk_stdout(&["get", "pods"]);
    assert!(pods.contains(" Terminated ") && pods.contains(" Completed "), "{pods}");
}
