//! Tests of the decisions about pods, references and Services. They open no sockets.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use husk_api::replica::RESTART_IF_EVICTED;
use husk_apiserver::{CONFIG_MAPS, Memory, Object, Objects, PODS};
use serde_json::{Value, json};
use tokio::time::Instant;

use super::copies::{self, CopyKind};
use super::plan::{MAX_FINISHED, Step, new_replica, plan, surplus, update_replica};
use super::queue::WorkQueue;
use super::references::references;
use super::services::{Selection, cover, remote_subsets};
use super::{admission, sources};
use crate::json::{Name, name_of};
use crate::report::status;
use crate::{Error, mirror};

fn pod(uid: &str) -> Value {
    json!({
        "apiVersion": "v1", "kind": "Pod",
        "metadata": {"namespace": "ns", "name": "p", "uid": uid, "generation": 1},
        "spec": {"restartPolicy": "Always", "terminationGracePeriodSeconds": 20, "containers": [{"name": "c", "image": "i"}]},
        "status": {"phase": "Pending"},
    })
}

fn in_phase(mut pod: Value, phase: &str) -> Value {
    pod["status"] = json!({"phase": phase, "startTime": "2026-01-01T00:00:00Z"});
    pod
}

fn deleted(mut pod: Value, grace: i64) -> Value {
    pod["metadata"]["deletionTimestamp"] = "2026-01-01T00:00:00Z".into();
    pod["metadata"]["deletionGracePeriodSeconds"] = grace.into();
    pod
}

fn replica(phase: &str) -> Value {
    in_phase(new_replica(&pod("a")), phase)
}

fn name(name: &str) -> Name {
    ("ns".into(), name.into())
}

/// Returns the plan in short form.
fn steps(remote: Option<&Value>, local: Option<&Value>) -> Vec<String> {
    let short = |step: Step| match step {
        Step::Report(status) => format!("Report {}", status["phase"].as_str().expect("a phase")),
        Step::Refuse(refusal) => format!("Refuse {}", refusal.reason),
        other => format!("{other:?}"),
    };
    plan(remote, local, Some("node")).into_iter().map(short).collect()
}

#[test]
fn deleted_pod_ends_before_the_final_delete() {
    let (running, terminating) = (in_phase(pod("a"), "Running"), deleted(in_phase(pod("a"), "Running"), 9));
    assert_eq!(steps(Some(&pod("a")), None), ["Start"]);
    assert!(steps(Some(&pod("a")), Some(&new_replica(&pod("a")))).is_empty());
    assert_eq!(steps(Some(&running), Some(&replica("Running"))), ["Report Running"]);
    assert_eq!(steps(Some(&terminating), Some(&replica("Running"))), ["Stop(9)", "Report Running"]);
    assert_eq!(steps(Some(&terminating), Some(&deleted(replica("Failed"), 9))), ["Report Failed"]);
    let ended = deleted(replica("Failed"), 0);
    assert_eq!(steps(Some(&terminating), Some(&ended)), ["Report Failed", "Delete"]);
    assert_eq!(steps(None, Some(&ended)), ["Remove"]);
}

#[test]
fn vanished_or_replaced_pod_ends_gracefully() {
    for remote in [None, Some(&pod("b"))] {
        assert_eq!(steps(remote, Some(&replica("Running"))), ["Stop(20)"]);
        assert!(steps(remote, Some(&deleted(replica("Running"), 20))).is_empty());
    }
    let failed_by_cluster = in_phase(pod("a"), "Failed");
    assert_eq!(steps(Some(&failed_by_cluster), Some(&replica("Running"))), ["Stop(20)"]);
}

#[test]
fn finished_or_deleted_pod_never_starts() {
    assert_eq!(steps(Some(&deleted(pod("a"), 30)), None), ["Report Failed", "Delete"]);
    assert!(steps(Some(&in_phase(pod("a"), "Succeeded")), None).is_empty());
    let mut kept = deleted(in_phase(pod("a"), "Failed"), 0);
    kept["metadata"]["finalizers"] = json!(["batch.kubernetes.io/job-tracking"]);
    assert!(steps(Some(&kept), None).is_empty());
}

#[test]
fn lost_store_reruns_only_restartable_pods() {
    let mut remote = in_phase(pod("a"), "Running");
    remote["status"]["containerStatuses"] = json!([{"name": "c", "state": {"running": {}}}]);
    assert_eq!(steps(Some(&remote), None), ["Start"]);
    remote["spec"]["restartPolicy"] = "Never".into();
    assert_eq!(steps(Some(&remote), None), ["Report Failed"]);
}

#[test]
fn waiting_replica_reports_the_cause() {
    let mut waiting = new_replica(&pod("a"));
    waiting["status"]["conditions"] = json!([{"type": "PodScheduled", "status": "False", "message": "m"}]);
    assert_eq!(steps(Some(&pod("a")), Some(&waiting)), ["Refuse WaitingForResources"]);
}

#[test]
fn local_pods_are_left_alone() {
    assert!(steps(None, Some(&pod("local"))).is_empty());
    assert_eq!(steps(Some(&pod("a")), Some(&pod("local"))), ["Refuse PodNameConflict"]);
}

#[test]
fn replica_follows_spec_and_readiness_gates() {
    let mut remote = pod("a");
    remote["metadata"]["annotations"] = json!({"kubernetes.io/config.source": "file", "a": "b"});
    remote["spec"]["readinessGates"] = json!([{"conditionType": "example.com/gate"}]);
    let mut local = new_replica(&remote);
    assert!(husk_api::replica::is_replica(&local) && !update_replica(&mut local, &remote));
    remote["status"]["conditions"] = json!([{"type": "example.com/gate", "status": "True"}, {"type": "Ready"}]);
    assert!(update_replica(&mut local, &remote));
    assert_eq!(local["status"]["conditions"], json!([{"type": "example.com/gate", "status": "True"}]));
    remote["spec"]["containers"][0]["image"] = "j".into();
    assert_eq!(steps(Some(&remote), Some(&local)), ["Update"]);
}

#[test]
fn mirror_follows_its_static_pod() {
    let mut local = in_phase(pod("static"), "Running");
    local["metadata"]["annotations"] = json!({"kubernetes.io/config.source": "file", "kubernetes.io/config.hash": "1"});
    local["spec"]["volumes"] = json!([{"name": "v", "secret": {"secretName": "s"}}]);
    assert_eq!(steps(None, Some(&local)), ["CreateMirror"]);
    let remote = mirror::mirror_of(&local, "n", "node");
    assert!(references(&remote).is_empty());
    assert_eq!(steps(Some(&remote), Some(&local)), ["Report Running"]);
    assert_eq!(steps(Some(&remote), None), ["Delete"]);
    assert_eq!(steps(Some(&deleted(remote.clone(), 30)), Some(&local)), ["Delete"]);
    assert_eq!(steps(Some(&mirror::mirror_of(&local, "n", "earlier")), Some(&local)), ["Delete"]);
    local["metadata"]["annotations"]["kubernetes.io/config.hash"] = "2".into();
    assert_eq!(steps(Some(&remote), Some(&local)), ["Delete"]);
}

#[test]
fn undecodable_pod_stays_pending() {
    for (pointer, value) in [("/spec/containers", json!("x")), ("/spec", Value::Null), ("/metadata/uid", json!("../a"))]
    {
        let mut pod = pod("a");
        *pod.pointer_mut(pointer).expect("a field") = value;
        let refusal = admission::decode(&pod).expect_err("undecodable");
        assert_eq!((refusal.reason, refusal.is_final), ("UndecodablePod", false), "{pointer}");
    }
    let mut newer = pod("a");
    newer["spec"]["fieldOfTheFuture"] = 1.into();
    assert!(admission::decode(&newer).is_ok());
}

fn with_source(name: &str, source: &Value) -> Value {
    let mut pod = pod(name);
    pod["spec"]["volumes"] = json!([{"name": "trust", "projected": {"sources": [source]}}]);
    pod
}

#[tokio::test]
async fn pod_does_not_start_without_a_required_source() {
    let objects = Objects::new(Arc::new(Memory::default()));
    let reason = async |pod: &Value| sources::refusal(&objects, pod).await.expect("a store").map(|it| it.reason);

    for (source, expected) in [
        (json!({"clusterTrustBundle": {"name": "a", "path": "ca.pem"}}), Some("UnsupportedPod")),
        (json!({"clusterTrustBundle": {"name": "a", "path": "ca.pem", "optional": true}}), None),
        (json!({"podCertificate": {"signerName": "a.example/b", "keyType": "ED25519"}}), Some("UnsupportedPod")),
        (json!({"sourceOfTheFuture": {}}), Some("UnsupportedPod")),
        (json!({"configMap": {"name": "a", "fieldOfTheFuture": 1}}), None),
    ] {
        assert_eq!(reason(&with_source("a", &source)).await, expected, "{source}");
    }

    for (field, value) in
        [("env", json!([{"name": "A", "valueFrom": {"futureRef": {}}}])), ("envFrom", json!([{"futureRef": {}}]))]
    {
        let mut pod = pod("a");
        pod["spec"]["containers"][0][field] = value;
        assert_eq!(reason(&pod).await, Some("UnsupportedPod"), "{field}");
    }
}

#[tokio::test]
async fn successor_of_a_stored_pod_starts_without_its_source() {
    let objects = Objects::new(Arc::new(Memory::default()));
    let bundle = json!({"clusterTrustBundle": {"name": "a", "path": "ca.pem"}});
    let old = new_replica(&with_source("old", &bundle));
    let (namespace, name) = name_of(&old);
    objects.insert(&PODS.key(&namespace, &name), old).await.expect("stored");
    sources::exempt_replicas(&objects).await.expect("stored");
    objects.remove(&PODS.key(&namespace, &name), "old").await.expect("removed");

    let mut successor = with_source("new", &bundle);
    assert_eq!(sources::refusal(&objects, &successor).await.expect("a store"), None);
    successor["spec"]["containers"][0]["image"] = "next-release".into();
    assert!(sources::refusal(&objects, &successor).await.expect("a store").is_some());
}

#[test]
fn node_labels_and_no_execute_taints_reject() {
    let mut remote = pod("a");
    remote["spec"]["nodeSelector"] = json!({"zone": "a"});
    let pod = admission::decode(&remote).expect("a pod");
    let reason = |zone: &str, effect: &str| {
        let node =
            json!({"metadata": {"labels": {"zone": zone}}, "spec": {"taints": [{"key": "k", "effect": effect}]}});
        admission::check_node(&pod, "n", &node).err().map(|refusal| refusal.reason)
    };
    assert_eq!(reason("a", "NoSchedule"), None);
    assert_eq!(reason("b", "NoSchedule"), Some("NodeAffinity"));
    assert_eq!(reason("a", "NoExecute"), Some("TaintToleration"));
}

#[test]
fn all_references_are_found() {
    let mut pod = pod("a");
    pod["spec"] = json!({
        "imagePullSecrets": [{"name": "s1"}],
        "initContainers": [{"envFrom": [{"configMapRef": {"name": "c1"}}, {"secretRef": {"name": "s2"}}]}],
        "ephemeralContainers": [{"env": [{"valueFrom": {"secretKeyRef": {"name": "s3"}}}]}],
        "volumes": [
            {"configMap": {"name": "c2"}}, {"secret": {"secretName": "s4"}}, {"name": "v", "ephemeral": {}},
            {"projected": {"sources": [{"configMap": {"name": "c3"}}, {"serviceAccountToken": {}}]}},
        ],
    });
    let mut names: Vec<String> = references(&pod).iter().map(|reference| reference.copy().1.1).collect();
    assert!(names.pop().expect("a token").starts_with("a.3600."));
    assert_eq!(names, ["c1", "c2", "c3", "s1", "s2", "s3", "s4", "p-v"]);
}

#[tokio::test]
async fn copy_never_replaces_a_local_object() {
    let (objects, kind) = (Objects::new(Arc::new(Memory::default())), CopyKind::ConfigMap);
    let object = |name: &str| json!({"metadata": {"namespace": "ns", "name": name, "uid": name}, "data": {"a": "b"}});
    let local = objects.create(&CONFIG_MAPS.key("ns", "taken"), object("taken")).await.expect("created");
    for (each, is_visible) in [("free", true), ("taken", false), ("kube-root-ca.crt", false)] {
        let copy = copies::copy_of(&object(each));
        copies::set(&objects, kind, &name(each), Some(&copy)).await.expect("stored");
        let revision = objects.storage("configmaps").revision();
        copies::set(&objects, kind, &name(each), Some(&copy)).await.expect("stored");
        assert_eq!(objects.storage("configmaps").revision(), revision, "an unchanged copy is not written");
        let (key, _) = copies::get(&objects, kind, &name(each)).await.expect("read").expect("a copy");
        assert_eq!(&*key.resource == "configmaps", is_visible, "{each}");
        copies::set(&objects, kind, &name(each), None).await.expect("removed");
    }
    assert!(copies::names(&objects, kind).await.expect("listed").is_empty());
    assert_eq!(objects.list(&CONFIG_MAPS.scope(None)).await.expect("listed").items, [local]);
}

#[test]
fn services_of_own_namespaces_are_always_kept() {
    let service = |namespace: &str, n: usize| json!({"metadata": {"namespace": namespace, "name": n.to_string()}});
    let all: Vec<Value> = (0..300).map(|n| service("other", n)).chain([service("ns", 0)]).collect();
    let selection = Selection::from_list(&all, &BTreeSet::from(["ns".to_owned()]));
    assert!(!selection.is_complete && selection.kept.len() < 300 && selection.kept.contains(&name_of(&all[300])));
    let addresses = json!([{"ip": "192.0.2.1", "nodeName": "n"}, {"ip": "192.0.2.2", "nodeName": "m"}]);
    let subsets = remote_subsets(&json!({"subsets": [{"addresses": addresses}]}), "n");
    assert_eq!(subsets[0]["addresses"], json!([{"ip": "192.0.2.2"}]));
}

#[test]
fn failures_back_off_without_blocking_other_pods() {
    let status = |code, retry_after| Error::from_status(code, &Value::Null, retry_after);
    for (error, attempts) in [
        (status(422, None), 10..40),
        (status(500, None), 90..200),
        (status(429, Some(Duration::from_secs(100))), 25..38),
    ] {
        let (start, mut queue, mut count) = (Instant::now(), WorkQueue::default(), 0);
        queue.add(name("a"));
        for now in (0..3600).map(|second| start + Duration::from_secs(second)) {
            queue.add(name("b"));
            while let Some(next) = queue.pop(now) {
                let fails = next == name("a");
                count += usize::from(fails);
                queue.finish(next, fails.then_some(&error), now);
            }
        }
        assert!(attempts.contains(&count), "{error}: {count} attempts in an hour");
    }
}

#[test]
fn finished_replicas_are_limited() {
    let finished = |n: usize| {
        let statuses = if n == 5 { json!([]) } else { json!([{"name": "c"}]) };
        json!({"metadata": {"creationTimestamp": format!("{n:03}")}, "status": {"containerStatuses": statuses}})
    };
    let all: Vec<Value> = (0..MAX_FINISHED + 2).map(finished).collect();
    let all: Vec<_> = all.iter().map(Object::from_value).collect();
    assert_eq!(surplus(all.iter().rev().collect()), [&all[5], &all[0]]);
    let remote = in_phase(pod("a"), "Failed");
    assert_eq!(steps(Some(&remote), Some(&replica("Failed"))), ["Update", "Report Failed"]);
    assert_eq!(steps(Some(&remote), Some(&deleted(replica("Failed"), 0))), ["Report Failed", "Remove"]);
}

#[test]
fn ephemeral_containers_run_once() {
    let mut remote = in_phase(pod("a"), "Running");
    remote["spec"]["ephemeralContainers"] = json!([{"name": "old"}, {"name": "new"}]);
    let mut first = new_replica(&remote);
    remote["status"]["ephemeralContainerStatuses"] =
        json!([{"name": "old", "state": {"running": {}}}, {"name": "new", "state": {"waiting": {}}}]);
    assert!(!update_replica(&mut first, &remote));

    let mut second = in_phase(new_replica(&remote), "Running");
    assert_eq!(second["spec"]["ephemeralContainers"], json!([{"name": "new"}]));
    remote["status"] = status::for_cluster(&second["status"], &remote, false);
    assert!(remote["status"]["ephemeralContainerStatuses"][0]["state"]["terminated"].is_object());
    assert!(!update_replica(&mut second, &remote));
}

#[test]
fn returning_namespace_needs_no_list() {
    let (mut covered, jobs) = (BTreeSet::new(), BTreeSet::from(["jobs".to_owned()]));
    assert!(cover(&mut covered, &jobs));
    assert!(!cover(&mut covered, &BTreeSet::new()) && !cover(&mut covered, &jobs));
    assert!((0..100).all(|n| cover(&mut covered, &BTreeSet::from([n.to_string()]))));
    assert!(covered.len() < 100 && covered.contains("99"));
}

#[test]
fn large_cluster_prefetches_only_own_namespaces() {
    let selection =
        |count: usize| Selection { kept: (0..count).map(|n| name(&n.to_string())).collect(), is_complete: true };
    let (own, other) = (BTreeSet::from(["ns".to_owned()]), BTreeSet::from(["other".to_owned()]));
    assert!(selection(3).is_prefetched(&name("0"), &other) && selection(200).is_prefetched(&name("0"), &own));
    assert!(!selection(200).is_prefetched(&name("0"), &other));
}

#[test]
fn cluster_cannot_set_the_marks_of_the_node() {
    let mut remote = pod("a");
    remote["metadata"]["labels"]["husk.dev/restored"] = "forged".into();
    for key in ["kept", "restored", "held", "board-bundle", "config.file", "replica"] {
        remote["metadata"]["annotations"][format!("husk.dev/{key}")] = "forged".into();
    }

    let mut local = replica("Running");
    update_replica(&mut local, &remote);
    assert!(!local.to_string().contains("forged"), "{local}");
    assert!(!update_replica(&mut local, &remote));
}

#[test]
fn eviction_is_final_once_reported() {
    let is_restarted = |replica: &Value| replica["metadata"]["annotations"][RESTART_IF_EVICTED].is_string();
    let mut remote = in_phase(pod("a"), "Failed");
    remote["status"]["reason"] = "Evicted".into();
    remote["metadata"]["annotations"][RESTART_IF_EVICTED] = "true".into();

    let mut local = replica("Failed");
    assert!(is_restarted(&local));
    assert!(update_replica(&mut local, &remote) && !is_restarted(&local));

    // The node may have restarted the pod because the response to its report was lost.
    assert_eq!(steps(Some(&remote), Some(&replica("Running"))), ["Stop(20)"]);
    assert_eq!(status::for_cluster(&local["status"], &remote, false)["reason"], "Evicted");
}
