use husk_controllers::Write;
use serde_json::{Value, json};

use crate::workload_plans::model::{Model, name, template, with_every_cut, workload};

fn daemon_set(spec: Value) -> Value {
    workload(
        "apps/v1",
        "DaemonSet",
        json!({"selector": {"matchLabels": {"app": "w"}}, "template": template("a")}),
        spec,
    )
}

fn surging() -> Value {
    daemon_set(
        json!({"minReadySeconds": 5, "updateStrategy": {"rollingUpdate": {"maxSurge": "10%", "maxUnavailable": 0}}}),
    )
}

/// Lets terminating pods stop and the newest pod become available.
fn converge(model: &mut Model) {
    model.settle();
    model.stop_terminating();
    model.ready(&model.active().pop().unwrap());
    model.advance(5);
}

/// Returns the result of `kubectl rollout status`.
fn is_rolled_out(model: &Model) -> bool {
    let status = model.status();
    status["observedGeneration"] == model.get("w")["metadata"]["generation"]
        && ["desiredNumberScheduled", "updatedNumberScheduled", "numberAvailable"].iter().all(|it| status[it] == 1)
}

fn images(model: &Model) -> Vec<&Value> {
    model.all("Pod").into_iter().map(|pod| &pod["spec"]["containers"][0]["image"]).collect()
}

#[test]
fn pod_and_revision_have_upstreams_form() {
    let mut set = daemon_set(json!({}));
    set["metadata"]["annotations"] = json!({"kubernetes.io/change-cause": "first"});
    let mut model = Model::new(&set);
    converge(&mut model);
    let (pod, revision) = (model.all("Pod")[0], model.all("ControllerRevision")[0]);
    assert_eq!(
        name(revision),
        format!("w-{}", pod["metadata"]["labels"]["controller-revision-hash"].as_str().unwrap())
    );
    assert_eq!(revision["metadata"]["labels"], pod["metadata"]["labels"]);
    assert_eq!(revision["metadata"]["annotations"], set["metadata"]["annotations"]);
    let mut patch = template("a");
    patch["$patch"] = "replace".into();
    assert_eq!((&revision["data"], &revision["revision"]), (&json!({"spec": {"template": patch}}), &json!(1)));
    assert_eq!(pod["spec"]["tolerations"].as_array().unwrap().len(), 6);
    assert!(is_rolled_out(&model));
    model.assert_idle();
}

#[test]
fn update_stops_the_old_pod_first() {
    with_every_cut(&daemon_set(json!({})), |model| {
        model.invariant = |model| assert!(model.all("Pod").len() <= 1);
        converge(model);
        model.edit(json!({"template": template("b")}));
        assert!(!is_rolled_out(model));
        converge(model);
        assert!(is_rolled_out(model));
        assert_eq!((images(model), model.created("Pod").len()), (vec![&json!("b")], 2));
    });
}

#[test]
fn surge_keeps_a_ready_pod() {
    with_every_cut(&surging(), |model| {
        converge(model);
        model.invariant = |model| {
            assert!(model.all("Pod").len() <= 2);
            assert!(model.active().iter().any(|pod| model.get(pod)["status"]["phase"] == "Running"));
        };
        model.edit(json!({"template": template("broken")}));
        model.edit(json!({"template": template("b")}));
        model.stop_terminating();
        model.ready(&model.active()[1]);
        assert_eq!((model.timer(), model.active().len(), is_rolled_out(model)), (Some(5), 2, false));
        model.advance(5);
        model.stop_terminating();
        assert_eq!((images(model), is_rolled_out(model)), (vec![&json!("b")], true));
        model.assert_idle();
    });
}

#[test]
fn blocked_surge_names_cause_and_remedy() {
    for cause in [husk_core::host_ports::CONFLICT, "Insufficient gpio.husk.dev/relay"] {
        let mut model = Model::new(&surging());
        converge(&mut model);
        model.edit(json!({"template": template("b")}));
        let message = format!("0/1 nodes are available: 1 {cause}.");
        let condition = json!({"type": "PodScheduled", "status": "False", "message": message});
        model.patch(&model.active()[1], json!({"status": {"conditions": [condition]}}));
        let message = model.condition("Progressing")["message"].as_str().unwrap();
        assert!(message.contains(cause) && message.contains("maxSurge: 0"), "{message}");
        model.assert_idle();
        model.edit(json!({"updateStrategy": {"rollingUpdate": {"maxSurge": 0, "maxUnavailable": 1}}}));
        converge(&mut model);
        assert_eq!((is_rolled_out(&model), model.condition("Progressing")), (true, &Value::Null));
    }
}

#[test]
fn on_delete_waits_for_the_user() {
    let mut model = Model::new(&daemon_set(json!({"updateStrategy": {"type": "OnDelete"}, "revisionHistoryLimit": 0})));
    converge(&mut model);
    model.edit(json!({"template": template("b")}));
    assert_eq!((model.active().len(), model.all("ControllerRevision").len()), (1, 2));
    model.delete(&model.active()[0]);
    converge(&mut model);
    assert_eq!((images(&model), model.all("ControllerRevision").len()), (vec![&json!("b")], 1));
}

#[test]
fn undo_renumbers_and_history_is_limited() {
    with_every_cut(&daemon_set(json!({"revisionHistoryLimit": 1})), |model| {
        for image in ["a", "b", "c", "b"] {
            model.edit(json!({"template": template(image)}));
            converge(model);
        }
        let numbers: Vec<_> = model.all("ControllerRevision").iter().map(|it| it["revision"].clone()).collect();
        assert_eq!((numbers, model.created("ControllerRevision").len()), (vec![json!(4), json!(3)], 3));
    });
}

#[test]
fn hash_collision_gets_another_name() {
    let mut model = Model::new(&daemon_set(json!({})));
    model.settle();
    model.patch(&model.names("ControllerRevision")[0], json!({"data": {"spec": {"template": template("other")}}}));
    assert_eq!((model.all("ControllerRevision").len(), &model.status()["collisionCount"]), (2, &json!(1)));
}

#[test]
fn node_decides_whether_the_pod_runs() {
    let taint = |key, effect| json!({"spec": {"taints": [{"key": key, "effect": effect}]}});
    for (change, keeps, creates) in [
        (taint("node.kubernetes.io/unschedulable", "NoSchedule"), 1, 1),
        (taint("other", "PreferNoSchedule"), 1, 1),
        (taint("other", "NoSchedule"), 1, 0),
        (taint("other", "NoExecute"), 0, 0),
        (json!({"metadata": {"name": "node"}}), 0, 0),
    ] {
        let mut model = Model::new(&daemon_set(json!({"template": {"spec": {"nodeSelector": {"zone": "a"}}}})));
        converge(&mut model);
        model.node.as_object_mut().unwrap().extend(change.as_object().unwrap().clone());
        model.settle();
        assert_eq!((model.active().len(), &model.status()["numberMisscheduled"]), (keeps, &json!(1 - creates)));
        model.exit(&model.names("Pod")[0], 1);
        assert_eq!((model.all("Pod").len(), &model.status()["desiredNumberScheduled"]), (creates, &json!(creates)));
    }
}

#[test]
fn failed_pod_is_kept_during_backoff() {
    let mut model = Model::new(&daemon_set(json!({})));
    converge(&mut model);
    model.exit_first(1);
    assert_eq!((model.created("Pod").len(), model.all("Pod").len()), (2, 1));
    assert_eq!(model.events, ["FailedDaemonPod"]);
    model.backoff = Some("back-off 10s");
    model.exit_first(1);
    assert_eq!((model.created("Pod").len(), model.all("Pod").len()), (2, 1));
    assert_eq!(model.condition("ReplicaFailure")["message"], "back-off 10s");
    assert!(matches!(model.plan(None).writes[0], Write::Delete { .. }));
}

#[test]
fn unmatched_selector_is_reported_once() {
    let mut elsewhere = template("a");
    elsewhere["spec"]["nodeSelector"] = json!({"disk": "none"});
    let mut model = Model::new(&daemon_set(json!({"template": elsewhere})));
    model.settle();
    assert_eq!(model.events, ["NoMatchingNode"]);
    model.assert_idle();
}
