//! Seeded random scenarios. `HUSK_SEEDS=100..5000` selects other seeds than the default ones.

use std::rc::Rc;

use husk_controllers::Propagation::{Background, Foreground, Orphan};
use husk_core::pdb::{Budget, BudgetedPod, Share, budget_status};
use serde_json::{Value, json};

use crate::controllers_sim::api::{condition, items, number, target, text};
use crate::controllers_sim::invariants::{count, is_active, is_ready, pods};
use crate::controllers_sim::manifests::{job_spec, object, set_image, workload};
use crate::controllers_sim::world::World;

const ACTIONS_PER_SCENARIO: usize = 25;
const WORKLOADS: [&str; 7] =
    ["Deployment", "ReplicaSet", "ReplicationController", "DaemonSet", "StatefulSet", "Job", "CronJob"];

#[test]
fn random_rollouts_keep_invariants() {
    play_seeds(&["Deployment", "Deployment", "Deployment", "ReplicaSet", "ReplicationController"]);
}

#[test]
fn random_jobs_keep_invariants() {
    play_seeds(&["Job", "Job", "CronJob"]);
}

#[test]
fn random_sets_keep_invariants() {
    play_seeds(&["DaemonSet", "StatefulSet"]);
}

fn play_seeds(kinds: &[&str]) {
    let seeds = std::env::var("HUSK_SEEDS").unwrap_or_else(|_| "0..25".into());
    let (first, end) = seeds.split_once("..").expect("HUSK_SEEDS must be a range such as 0..100");
    let seeds = first.parse::<u64>().unwrap()..end.parse().unwrap();
    let failed: Vec<u64> =
        seeds.filter(|seed| std::panic::catch_unwind(|| play(*seed, kinds)).is_err()).take(3).collect();
    assert!(failed.is_empty(), "these seeds failed: {failed:?}");
}

fn play(seed: u64, kinds: &[&str]) {
    let mut world = World::new(seed);
    for index in 0..ACTIONS_PER_SCENARIO {
        let workloads = top_level(&world);
        if workloads.len() < 2 || workloads.len() < 4 && world.below(8) == 0 {
            let kind = world.pick(kinds);
            let object = random_workload(&mut world, kind, &format!("w{index}"));
            let _ = world.api.create(object);
        } else if world.below(2) == 0 {
            let workload = world.pick(&workloads);
            edit(&mut world, &workload);
        } else {
            inject_fault(&mut world);
        }
        // The next action often interrupts a plan.
        match world.pick(&[None, None, Some(0), Some(1), Some(3), Some(20), Some(90)]) {
            Some(seconds) => world.run(seconds),
            None => drop((0..world.below(20)).all(|_| world.step())),
        }
    }
    (world.kubelet.is_repaired, world.api.is_disk_full, world.cut_after) = (true, false, None);
    for workload in top_level(&world) {
        match text(&workload["kind"]) {
            "Deployment" => world.patch(&workload, json!({"spec": {"paused": null}})),
            "CronJob" => world.patch(&workload, json!({"spec": {"suspend": true}})),
            _ => {}
        }
    }
    world.run(20_000);
    assert_converged(&mut world);
    world.assert_idle();
    let disk_writes = world.api.disk_writes;
    world.restart_controllers();
    world.run(100);
    assert_eq!(world.api.disk_writes, disk_writes, "a restart wrote to disk: {:?}", world.api.changes.last());
}

/// Returns the workloads that have no owner and are not being deleted.
fn top_level(world: &World) -> Vec<Rc<Value>> {
    let mut all: Vec<_> = WORKLOADS.iter().flat_map(|kind| world.api.list(kind)).collect();
    all.retain(|object| {
        object["metadata"]["ownerReferences"].is_null() && object["metadata"]["deletionTimestamp"].is_null()
    });
    all
}

fn random_workload(world: &mut World, kind: &str, name: &str) -> Value {
    let (replicas, min_ready) = (world.below(6), world.pick(&[0, 0, 5]));
    let job = json!({
        "completions": 1 + world.below(5), "parallelism": 1 + world.below(3), "backoffLimit": world.pick(&[1, 6]),
        "completionMode": world.pick(&["Indexed", "NonIndexed"]),
    });
    let job = job_spec(world.pick(&["task", "flaky"]), job);
    let spec = match kind {
        "Job" => return object(kind, name, json!({"spec": job})),
        "CronJob" => {
            let policy = world.pick(&["Allow", "Forbid", "Replace"]);
            let spec = json!({"schedule": "* * * * *", "concurrencyPolicy": policy, "jobTemplate": {"spec": job}});
            return object(kind, name, json!({"spec": spec}));
        }
        "Deployment" if world.below(4) == 0 => json!({"replicas": replicas, "strategy": {"type": "Recreate"}}),
        "Deployment" => {
            let limits = [
                json!([1, 0]),
                json!([0, 1]),
                json!([2, 1]),
                json!(["25%", "25%"]),
                json!([0, "10%"]),
                json!(["100%", 0]),
            ];
            let limits = world.pick(&limits);
            json!({
                "replicas": replicas, "minReadySeconds": min_ready, "revisionHistoryLimit": world.pick(&[0, 1, 10]),
                "strategy": {"rollingUpdate": {"maxSurge": limits[0], "maxUnavailable": limits[1]}},
            })
        }
        "StatefulSet" => json!({
            "replicas": replicas, "minReadySeconds": min_ready,
            "podManagementPolicy": world.pick(&["OrderedReady", "Parallel"]),
            "volumeClaimTemplates": [{"metadata": {"name": "data"}, "spec": {"accessModes": ["ReadWriteOnce"]}}],
        }),
        "DaemonSet" => json!({"minReadySeconds": min_ready}),
        _ => json!({"replicas": replicas, "minReadySeconds": min_ready}),
    };
    workload(kind, name, spec)
}

/// Changes or deletes a workload as a user does. A full disk rejects changes.
fn edit(world: &mut World, workload: &Value) {
    let kind = text(&workload["kind"]);
    let patch = match world.below(12) {
        0 => {
            let propagation = world.pick(&[Background, Foreground, Orphan]);
            world.invariants.is_resized = true;
            return world.delete(workload, propagation);
        }
        _ if matches!(kind, "Job" | "CronJob") => return,
        1 if kind == "Deployment" => json!({"spec": {"paused": workload["spec"]["paused"] != true}}),
        2 | 3 if kind == "Deployment" => return evict_within_budget(world, workload),
        4 | 5 if kind != "DaemonSet" => {
            world.invariants.is_resized = true;
            json!({"spec": {"replicas": world.below(7)}})
        }
        _ => set_image(world.pick(&["v1", "v2", "v3", "missing"])),
    };
    let _ = world.api.patch(&target(workload), &patch);
}

/// Tries to evict every ready pod, as a drain does, under a budget with `maxUnavailable: 1`.
fn evict_within_budget(world: &mut World, deployment: &Value) {
    let replicas = number(&deployment["spec"]["replicas"]);
    let is_healthy = |pod: &Value| is_active(pod) && is_ready(pod);
    for pod in pods(&world.api, deployment).iter().filter(|pod| is_healthy(pod)) {
        let budgeted = |pod: &Rc<Value>| BudgetedPod {
            name: text(&pod["metadata"]["name"]).into(),
            owner: Some("deployment".into()),
            ready: is_ready(pod),
            deleting: !is_active(pod),
            evicted_at: None,
        };
        let all: Vec<_> = pods(&world.api, deployment).iter().map(budgeted).collect();
        let status =
            budget_status(Budget::MaxUnavailable(Share::Count(1)), &all, |_| replicas.try_into().ok(), world.instant());
        if status.unwrap().disruptions_allowed > 0 {
            world.invariants.is_disrupted = true;
            world.delete(pod, Background);
            assert!(count(&pods(&world.api, deployment), is_healthy) >= replicas - 1, "an eviction broke the budget");
        }
    }
}

fn inject_fault(world: &mut World) {
    let pods = world.api.list("Pod");
    match world.below(10) {
        0..=2 => world.cut_after = Some(world.writes + 1 + world.below(10)),
        3 => world.restart_controllers(),
        4 => {
            let seconds = world.pick(&[-3600, -30, 30, 3600, 86_400]);
            world.invariants.is_disrupted = true;
            world.set_clock(seconds);
        }
        5 => {
            // Writes from before the outage are repeated up to a minute after it.
            (world.api.is_disk_full, world.invariants.is_disrupted) = (true, true);
            world.run(5);
            world.api.is_disk_full = false;
            world.restart_controllers();
        }
        _ if pods.is_empty() => {}
        6 | 7 => {
            let (pod, now) = (world.pick(&pods), world.instant());
            world.kubelet.evict(now, text(&pod["metadata"]["uid"]));
            world.invariants.is_disrupted = true;
        }
        _ => {
            let pod = world.pick(&pods);
            world.invariants.is_disrupted = true;
            world.delete(&pod, Background);
        }
    }
}

fn assert_converged(world: &mut World) {
    for object in world.api.all() {
        let metadata = &object["metadata"];
        assert!(
            metadata["deletionTimestamp"].is_null() && items(&metadata["finalizers"]).is_empty(),
            "stuck: {object}"
        );
        assert!(metadata["ownerReferences"].is_null() || world.api.owner(&object).is_some(), "garbage: {object}");
        let (kind, status, pods) = (text(&object["kind"]), &object["status"], pods(&world.api, &object));
        if kind == "Job" {
            let is_complete = condition(&object, "Complete")["status"] == "True";
            assert!(is_complete || condition(&object, "Failed")["status"] == "True", "unfinished: {object}");
            assert!(!is_complete || status["succeeded"] == object["spec"]["completions"], "{object}");
            let (created, _) = world.invariants.job_outcomes(&world.api, &object);
            assert_eq!(number(&status["succeeded"]) + number(&status["failed"]), created, "{object}");
        } else if WORKLOADS.contains(&kind) && kind != "CronJob" {
            let desired = object["spec"]["replicas"].as_i64().unwrap_or(1);
            let available = number(&status[if kind == "DaemonSet" { "numberAvailable" } else { "availableReplicas" }]);
            let image = |spec: &Value| spec["containers"][0]["image"].clone();
            let is_updated = |pod: &Value| {
                kind.starts_with("Replica") || image(&pod["spec"]) == image(&object["spec"]["template"]["spec"])
            };
            let updated = count(&pods, |pod| is_active(pod) && is_ready(pod) && is_updated(pod));
            assert_eq!([count(&pods, is_active), updated, available], [desired; 3], "{object}");
            assert_eq!(status["observedGeneration"], metadata["generation"], "{object}");
        }
    }
}
