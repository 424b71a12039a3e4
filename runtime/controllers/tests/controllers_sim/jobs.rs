//! The behaviour of Jobs and CronJobs that depends on the manager.

use std::rc::Rc;

use husk_controllers::Propagation::Background;
use serde_json::{Value, json};

use crate::controllers_sim::api::{condition, text};
use crate::controllers_sim::invariants::{count, is_active};
use crate::controllers_sim::manifests::{job_spec, object, reference, template, workload};
use crate::controllers_sim::world::World;

fn create_job(world: &mut World, image: &str, spec: Value) -> Rc<Value> {
    world.create(object("Job", "job", json!({"spec": job_spec(image, spec)})))
}

fn active_pod(world: &World) -> Option<Rc<Value>> {
    world.api.list("Pod").into_iter().find(|pod| is_active(pod))
}

/// Deletes the active pod as the taint manager does, and checks the number of seconds until it is replaced.
fn assert_replaced_after(world: &mut World, seconds: u64) {
    let pod = active_pod(world).unwrap();
    let disruption = json!({"type": "DisruptionTarget", "status": "True", "reason": "DeletionByTaintManager"});
    world.patch(&pod, json!({"status": {"conditions": [disruption]}}));
    world.delete(&pod, Background);
    world.run(seconds - 1);
    assert_eq!(active_pod(world), None, "replaced before {seconds} s");
    // The pod takes a second to stop.
    world.run(2);
    assert!(active_pod(world).is_some(), "not replaced after {seconds} s");
}

#[test]
fn deleted_pods_are_replaced_with_backoff() {
    let rules = json!([
        {"action": "Ignore", "onPodConditions": [{"type": "DisruptionTarget", "status": "True"}]},
        {"action": "Ignore", "onExitCodes": {"operator": "NotIn", "values": [0]}},
    ]);
    for spec in [json!({}), json!({"podReplacementPolicy": "Failed"}), json!({"podFailurePolicy": {"rules": rules}})] {
        let mut world = World::new(0);
        create_job(&mut world, "v1", spec);
        for seconds in [10, 20, 40, 80] {
            world.run(5);
            assert_replaced_after(&mut world, seconds);
        }
    }
}

#[test]
fn success_resets_the_backoff() {
    let mut world = World::new(0);
    let job = create_job(&mut world, "task", json!({"completions": 5}));
    world.run(0);
    assert_replaced_after(&mut world, 10);
    world.run(4);
    assert_eq!(world.get(&job)["status"]["succeeded"], 1);
    assert_replaced_after(&mut world, 10);
}

#[test]
fn surplus_pods_cause_no_backoff() {
    for stop in [json!({"suspend": true}), json!({"parallelism": 0})] {
        let mut world = World::new(0);
        let job = create_job(&mut world, "v1", json!({"parallelism": 3}));
        world.run(5);
        world.patch(&job, json!({"spec": stop}));
        world.run(2);
        assert_eq!(active_pod(&world), None);
        world.patch(&job, json!({"spec": {"suspend": false, "parallelism": 3}}));
        world.run(0);
        assert_eq!(count(&world.api.list("Pod"), is_active), 3);
    }
}

#[test]
fn unscheduled_pods_are_limited() {
    let job = |mode| job_spec("v1", json!({"parallelism": 700, "completions": 700, "completionMode": mode}));
    let set = json!({"replicas": 700, "podManagementPolicy": "Parallel"});
    for (mut manifest, field) in [
        (object("Job", "big", json!({"spec": job("NonIndexed")})), "parallelism"),
        (object("Job", "big", json!({"spec": job("Indexed")})), "parallelism"),
        (workload("StatefulSet", "big", set), "replicas"),
    ] {
        let mut world = World::new(0);
        manifest["spec"]["template"]["spec"]["schedulingGates"] = json!([{"name": "example.com/wait"}]);
        let big = world.create(manifest);
        world.run(10);
        let (current, remedy) = (world.get(&big), format!("lower {field}"));
        assert_eq!(world.api.list("Pod").len(), 500);
        assert!(text(&condition(&current, "ReplicaFailure")["message"]).ends_with(&remedy), "{current}");
        assert_eq!(world.has_event("FailedCreate", &remedy), field == "parallelism");
        world.assert_idle();
        world.patch(&big, json!({"spec": {field: 500}}));
        world.run(10);
        assert_eq!(condition(&world.get(&big), "ReplicaFailure"), &Value::Null);
    }
}

/// Creates a CronJob whose Jobs expire at once, and runs until a second before its first run.
fn create_expiring_cron_job(world: &mut World) -> Rc<Value> {
    let job = job_spec("task", json!({"ttlSecondsAfterFinished": 0}));
    let spec = json!({"schedule": "@hourly", "jobTemplate": {"spec": job}});
    let cron_job = world.create(object("CronJob", "cron", json!({"spec": spec})));
    world.run(3599);
    cron_job
}

#[test]
fn success_is_recorded_before_expiry() {
    for seed in 0..20 {
        let mut world = World::new(seed);
        let cron_job = create_expiring_cron_job(&mut world);
        world.cut_after = Some(world.writes + 1 + usize::try_from(seed).unwrap());
        world.run(60);
        assert!(world.get(&cron_job)["status"]["lastSuccessfulTime"].is_string(), "seed {seed}");
        assert!(world.api.list("Job").is_empty() && !world.has_event("MissingJob", ""), "seed {seed}");
    }
}

#[test]
fn job_of_inactive_cron_job_expires() {
    let deleted = json!({"deletionTimestamp": "2030-01-01T01:00:01Z", "finalizers": ["example.com/keep"]});
    for patch in [json!({"spec": {"suspend": true}}), json!({"spec": {"schedule": "x"}}), json!({"metadata": deleted})]
    {
        let mut world = World::new(0);
        let cron_job = create_expiring_cron_job(&mut world);
        world.run(2);
        assert_eq!(world.api.list("Job").len(), 1);
        world.patch(&cron_job, patch);
        world.run(10);
        assert!(world.api.list("Job").is_empty());
    }
}

#[test]
fn expiry_waits_at_most_ten_minutes() {
    let mut world = World::new(0);
    let cron_job = create_expiring_cron_job(&mut world);
    // A Job that cannot be decoded stops the CronJob's controller.
    let mut owner = reference(&cron_job);
    owner["controller"] = true.into();
    world.run(2);
    let fields = json!({"metadata": {"ownerReferences": [owner]}, "spec": job_spec("v1", json!({"suspend": true}))});
    let broken = world.create(object("Job", "broken", fields));
    world.patch(&broken, json!({"status": {"startTime": "never"}}));
    world.run(590);
    assert_eq!(world.api.list("Job").len(), 2);
    world.run(20);
    assert_eq!(world.api.list("Job").len(), 1);
}

#[test]
fn foreign_job_adopts_nothing() {
    for (managed_by, is_adopted) in [("example.com/queue", false), ("kubernetes.io/job-controller", true)] {
        let mut world = World::new(0);
        let job = create_job(&mut world, "v1", json!({"managedBy": managed_by}));
        let mut pod = object("Pod", "bare", template("job", "v1"));
        pod["metadata"]["labels"] = job["spec"]["template"]["metadata"]["labels"].clone();
        let pod = world.create(pod);
        world.run(0);
        let changes = world.api.changes.iter().filter(|(it, _)| it["metadata"]["uid"] == pod["metadata"]["uid"]);
        let mut metadata = changes.map(|(pod, _)| &pod["metadata"]);
        assert_eq!(metadata.any(|it| it["finalizers"].is_array() || it["ownerReferences"].is_array()), is_adopted);
    }
}

#[test]
fn change_of_an_active_job_does_not_read_its_siblings() {
    let mut world = World::new(0);
    let template = json!({"spec": job_spec("task", json!({"suspend": true}))});
    world.create(object("CronJob", "cron", json!({"spec": {"schedule": "* * * * *", "jobTemplate": template}})));
    world.run(30 * 60 + 10);
    let jobs = world.api.list("Job");
    assert_eq!(jobs.len(), 30);

    let before = world.work;
    world.patch(&jobs[0], json!({"spec": {"backoffLimit": 9}}));
    world.run(1);
    assert!((1..jobs.len()).contains(&(world.work - before)), "{}", world.work - before);
}
