use serde_json::{Value, json};

use crate::workload_plans::model::{Model, template, with_every_cut, workload};

const CLAIM: &str = "PersistentVolumeClaim";

fn stateful_set(spec: Value) -> Value {
    let base = json!({
        "replicas": 3, "serviceName": "svc", "selector": {"matchLabels": {"app": "w"}}, "template": template("a"),
        "volumeClaimTemplates": [{"metadata": {"name": "data"}, "spec": {"accessModes": ["ReadWriteOnce"]}}],
    });
    workload("apps/v1", "StatefulSet", base, spec)
}

fn pending(model: &Model) -> Vec<String> {
    model.active().into_iter().filter(|pod| model.get(pod)["status"]["phase"] == "Pending").collect()
}

/// Lets pods stop and become ready until nothing changes. Returns the pods that stopped in each round.
fn converge(model: &mut Model) -> Vec<String> {
    model.settle();
    let mut stopped = Vec::new();
    for _ in 0..10 {
        let mut pods = model.terminating();
        pods.sort();
        stopped.extend((!pods.is_empty()).then(|| pods.join("+")));
        model.stop_terminating();
        pending(model).iter().for_each(|pod| model.ready(pod));
    }
    stopped
}

fn image<'a>(model: &'a Model, pod: &str) -> &'a Value {
    &model.get(pod)["spec"]["containers"][0]["image"]
}

fn owner<'a>(model: &'a Model, claim: &str) -> &'a Value {
    &model.get(claim)["metadata"]["ownerReferences"][0]["name"]
}

#[test]
fn pod_has_a_stable_identity() {
    let volumes = json!([{"name": "data", "emptyDir": {}}, {"name": "tmp", "emptyDir": {}}]);
    let mut model =
        Model::new(&stateful_set(json!({"ordinals": {"start": 5}, "template": {"spec": {"volumes": volumes}}})));
    converge(&mut model);
    assert_eq!(model.names("Pod"), ["w-5", "w-6", "w-7"]);
    let pod = model.get("w-6");
    assert_eq!([&pod["spec"]["hostname"], &pod["spec"]["subdomain"]], ["w-6", "svc"]);
    let labels = json!({
        "app": "w", "statefulset.kubernetes.io/pod-name": "w-6", "apps.kubernetes.io/pod-index": "6",
        "controller-revision-hash": model.names("ControllerRevision")[0],
    });
    assert_eq!(pod["metadata"]["labels"], labels);
    let claim = json!({"name": "data", "persistentVolumeClaim": {"claimName": "data-w-6"}});
    assert_eq!(pod["spec"]["volumes"], json!([claim, volumes[1]]));
    assert_eq!(model.get("data-w-6")["metadata"]["labels"], json!({"app": "w"}));
    model.patch("w-6", json!({"metadata": {"labels": {"statefulset.kubernetes.io/pod-name": null}}}));
    assert_eq!(model.get("w-6")["metadata"]["labels"], labels);
    model.assert_idle();
}

#[test]
fn ordered_pods_start_and_stop_one_by_one() {
    with_every_cut(&stateful_set(json!({"minReadySeconds": 5})), |model| {
        model.settle();
        for pod in ["w-0", "w-1", "w-2"] {
            assert_eq!(pending(model), [pod]);
            model.ready(pod);
            assert_eq!((pending(model).len(), model.timer()), (0, Some(5)));
            model.advance(5);
        }
        assert_eq!(model.status()["availableReplicas"], 3);
        model.edit(json!({"replicas": 0}));
        assert_eq!(converge(model), ["w-2", "w-1", "w-0"]);
        assert_eq!(model.all(CLAIM).len(), 3);
        model.assert_idle();
    });
}

#[test]
fn parallel_pods_start_and_stop_together() {
    with_every_cut(&stateful_set(json!({"podManagementPolicy": "Parallel"})), |model| {
        model.settle();
        assert_eq!(pending(model).len(), 3);
        model.edit(json!({"replicas": 1}));
        assert_eq!(converge(model), ["w-1+w-2"]);
    });
}

#[test]
fn update_stops_at_the_partition() {
    with_every_cut(&stateful_set(json!({"revisionHistoryLimit": 0})), |model| {
        converge(model);
        model.invariant = |model| assert!(model.active().len() - pending(model).len() >= 2);
        model.edit(json!({"template": template("b"), "updateStrategy": {"rollingUpdate": {"partition": 1}}}));
        assert_eq!(converge(model), ["w-2", "w-1"]);
        model.delete("w-0");
        converge(model);
        assert_eq!(["w-0", "w-1", "w-2"].map(|pod| image(model, pod)), ["a", "b", "b"]);
        assert_eq!([&model.status()["currentReplicas"], &model.status()["updatedReplicas"]], [1, 2]);
        model.assert_idle();
        model.edit(json!({"updateStrategy": {"rollingUpdate": {"partition": 0}}}));
        assert_eq!(converge(model), ["w-0"]);
        assert_eq!(model.status()["currentRevision"], model.status()["updateRevision"]);
        assert_eq!((model.all("ControllerRevision").len(), model.created(CLAIM).len()), (1, 3));
    });
}

#[test]
fn update_respects_max_unavailable() {
    for policy in ["OrderedReady", "Parallel"] {
        let strategy = json!({"rollingUpdate": {"maxUnavailable": "50%"}});
        let set = stateful_set(json!({"replicas": 5, "podManagementPolicy": policy, "updateStrategy": strategy}));
        with_every_cut(&set, |model| {
            converge(model);
            model.invariant = |model| assert!(model.active().len() - pending(model).len() >= 3);
            model.edit(json!({"template": template("b")}));
            assert!(model.terminating().contains(&"w-4".into()));
            converge(model);
            assert_eq!((&model.status()["updatedReplicas"], model.created("Pod").len()), (&json!(5), 10));
        });
        let mut model = Model::new(&set);
        converge(&mut model);
        model.edit(json!({"template": template("b")}));
        assert_eq!(model.terminating(), ["w-3", "w-4"]);
    }
}

#[test]
fn parallel_undo_replaces_the_broken_pod() {
    let mut model = Model::new(&stateful_set(json!({"podManagementPolicy": "Parallel"})));
    converge(&mut model);
    model.edit(json!({"template": template("broken")}));
    model.stop_terminating();
    model.assert_idle();
    model.edit(json!({"template": template("a")}));
    assert_eq!(converge(&mut model), ["w-2"]);
    assert_eq!(model.status()["updatedReplicas"], 3);
}

#[test]
fn on_delete_waits_for_the_user() {
    let mut model = Model::new(&stateful_set(json!({"updateStrategy": {"type": "OnDelete"}})));
    converge(&mut model);
    model.edit(json!({"template": template("b")}));
    model.delete("w-1");
    assert_eq!(converge(&mut model), ["w-1"]);
    assert_eq!(["w-0", "w-1", "w-2"].map(|pod| image(&model, pod)), ["a", "b", "a"]);
}

#[test]
fn failed_pod_is_recreated_after_backoff() {
    let mut model = Model::new(&stateful_set(json!({})));
    converge(&mut model);
    model.backoff = Some("back-off 10s");
    model.exit("w-1", 1);
    assert_eq!(model.get("w-1")["status"]["phase"], "Failed");
    assert_eq!(model.condition("ReplicaFailure")["message"], "back-off 10s");
    model.backoff = None;
    model.settle();
    assert_eq!((pending(&model), model.condition("ReplicaFailure")), (vec!["w-1".into()], &Value::Null));
}

#[test]
fn retention_policy_sets_the_owners_of_claims() {
    let policy = |deleted, scaled| json!({"persistentVolumeClaimRetentionPolicy": {"whenDeleted": deleted, "whenScaled": scaled}});
    with_every_cut(&stateful_set(policy("Delete", "Delete")), |model| {
        converge(model);
        model.edit(json!({"replicas": 2}));
        converge(model);
        assert_eq!([owner(model, "data-w-1"), owner(model, "data-w-2")], ["w", "w-2"]);
        // The garbage collector has not removed the old claim yet.
        model.edit(json!({"replicas": 3}));
        assert_eq!(model.names("Pod"), ["w-0", "w-1"]);
        model.delete("data-w-2");
        converge(model);
        model.edit(policy("Delete", "Retain"));
        model.edit(json!({"replicas": 2}));
        converge(model);
        assert_eq!((owner(model, "data-w-2"), model.created(CLAIM).len()), (&json!("w"), 4));
        model.edit(policy("Retain", "Retain"));
        assert!(model.names(CLAIM).iter().all(|claim| owner(model, claim).is_null()));
        model.assert_idle();
    });
}

#[test]
fn controller_flag_of_a_claim_is_restored() {
    let mut model =
        Model::new(&stateful_set(json!({"persistentVolumeClaimRetentionPolicy": {"whenDeleted": "Delete"}})));
    converge(&mut model);
    let owners = model.get("data-w-0")["metadata"]["ownerReferences"].clone();
    assert_eq!(owners[0]["controller"], true);

    for flag in [Value::Null, false.into()] {
        let mut edited = owners.clone();
        edited[0]["controller"] = flag;
        model.patch("data-w-0", json!({"metadata": {"ownerReferences": edited}}));
        assert_eq!(model.get("data-w-0")["metadata"]["ownerReferences"], owners);
    }
    model.assert_idle();
}

#[test]
fn huge_set_has_small_plans() {
    let model = Model::new(&stateful_set(json!({"replicas": i32::MAX, "podManagementPolicy": "Parallel"})));
    assert_eq!(model.plan(None).writes.len(), 66);
    assert_eq!(model.plan(Some("forbidden")).writes.len(), 1);
}
