use serde_json::{Value, json};

use crate::workload_plans::model::{Model, template, with_every_cut, workload};

pub(crate) fn job(spec: Value) -> Value {
    let mut template = template("a");
    template["spec"]["restartPolicy"] = "Never".into();
    workload("batch/v1", "Job", json!({"completions": 1, "parallelism": 1, "template": template}), spec)
}

/// Checks the terminal condition and the counters, and that the controller has nothing left to do.
#[track_caller]
pub(crate) fn assert_finished(model: &Model, kind: &str, reason: &str, counts: [u64; 2]) {
    let interim = if kind == "Complete" { "SuccessCriteriaMet" } else { "FailureTarget" };
    assert_eq!([&model.condition(interim)["reason"], &model.condition(kind)["reason"]], [reason; 2]);
    assert_eq!(["succeeded", "failed"].map(|field| model.status()[field].as_u64().unwrap_or(0)), counts);
    assert_eq!(model.status()["uncountedTerminatedPods"], json!({}));
    assert_eq!(model.status()["completionTime"].is_string(), kind == "Complete");
    assert!(model.all("Pod").iter().all(|pod| pod["metadata"]["finalizers"].is_null()));
    model.assert_idle();
}

#[test]
fn single_pod_takes_four_writes() {
    let mut model = Model::new(&job(json!({})));
    model.settle();
    model.assert_idle();
    model.exit_first(0);
    assert_finished(&model, "Complete", "CompletionsReached", [1, 0]);
    assert_eq!((model.writes, model.events), (4, vec!["Completed"]));
}

#[test]
fn each_pod_is_counted_once() {
    with_every_cut(&job(json!({"completions": 4, "parallelism": 2})), |model| {
        model.invariant = |model| assert!(model.active().len() <= 2);
        model.settle();
        for code in [0, 1, 0, 1, 0, 0] {
            let pod = model.active().remove(0);
            model.exit(&pod, code);
            model.delete(&pod);
            model.advance(60);
        }
        assert_finished(model, "Complete", "CompletionsReached", [4, 2]);
        assert_eq!(model.created("Pod").len(), 6);
    });
}

#[test]
fn work_queue_ends_after_its_last_pod() {
    with_every_cut(&job(json!({"completions": null, "parallelism": 3})), |model| {
        model.settle();
        model.exit_first(0);
        model.exit_first(1);
        model.advance(600);
        assert_eq!((model.active().len(), model.condition("SuccessCriteriaMet")), (1, &Value::Null));
        model.exit_first(0);
        assert_finished(model, "Complete", "CompletionsReached", [2, 1]);
    });
}

#[test]
fn backoff_doubles_up_to_the_limit() {
    with_every_cut(&job(json!({"backoffLimit": 7})), |model| {
        model.settle();
        for delay in [10, 20, 40, 80, 160, 320, 600] {
            model.exit_first(1);
            assert_eq!(model.timer(), Some(delay));
            model.advance(delay - 1);
            assert!(model.active().is_empty());
            model.advance(1);
        }
        model.exit_first(1);
        assert_finished(model, "Failed", "BackoffLimitExceeded", [0, 8]);
    });
}

#[test]
fn backoff_ends_when_the_clock_is_set_back() {
    let mut model = Model::new(&job(json!({})));
    model.settle();
    model.exit_first(1);
    model.set_clock("1970-01-01T00:00");
    model.exit_first(0);
    assert_finished(&model, "Complete", "CompletionsReached", [1, 1]);
    assert_eq!(model.status()["completionTime"], model.status()["startTime"]);
}

#[test]
fn restarts_count_with_on_failure() {
    with_every_cut(&job(json!({"backoffLimit": 2, "template": {"spec": {"restartPolicy": "OnFailure"}}})), |model| {
        model.settle();
        for restarts in [1, 2] {
            let status = json!({"containerStatuses": [{"name": "main", "restartCount": restarts}]});
            model.patch(&model.active()[0], json!({"status": status}));
        }
        model.stop_terminating();
        assert_finished(model, "Failed", "BackoffLimitExceeded", [0, 1]);
    });
}

#[test]
fn deadline_fails_after_pods_have_stopped() {
    with_every_cut(&job(json!({"completions": 2, "parallelism": 2, "activeDeadlineSeconds": 30})), |model| {
        model.settle();
        assert_eq!(model.timer(), Some(30));
        model.advance(30);
        assert_eq!(model.condition("FailureTarget")["reason"], "DeadlineExceeded");
        assert_eq!((model.condition("Failed"), &model.status()["terminating"]), (&Value::Null, &json!(2)));
        model.stop_terminating();
        assert_finished(model, "Failed", "DeadlineExceeded", [0, 2]);
    });
}

#[test]
fn suspension_is_no_failure_and_resets_the_deadline() {
    with_every_cut(&job(json!({"activeDeadlineSeconds": 30, "backoffLimit": 0})), |model| {
        model.settle();
        model.edit(json!({"suspend": true}));
        assert_eq!((model.terminating().len(), &model.condition("Suspended")["status"]), (1, &json!("True")));
        model.stop_terminating();
        model.advance(100);
        model.assert_idle();
        model.edit(json!({"suspend": false}));
        assert_eq!((model.timer(), &model.condition("Suspended")["reason"]), (Some(30), &json!("JobResumed")));
        model.exit_first(0);
        assert_finished(model, "Complete", "CompletionsReached", [1, 0]);
    });
}

#[test]
fn lower_parallelism_stops_unready_pods_first() {
    let mut model = Model::new(&job(json!({"completions": 5, "parallelism": 3})));
    model.settle();
    let last = model.active().remove(2);
    model.ready(&last);
    model.edit(json!({"parallelism": 1}));
    model.stop_terminating();
    assert_eq!((model.active(), &model.status()["failed"]), (vec![last], &Value::Null));
}

#[test]
fn failure_policy_ignores_and_fails() {
    let rules = json!([
        {"action": "Ignore", "onPodConditions": [{"type": "DisruptionTarget", "status": "True"}]},
        {"action": "Count", "onExitCodes": {"operator": "NotIn", "values": [42]}},
        {"action": "FailJob", "onExitCodes": {"containerName": "main", "operator": "In", "values": [42]}},
    ]);
    with_every_cut(&job(json!({"podFailurePolicy": {"rules": rules}})), |model| {
        model.settle();
        let status = json!({"phase": "Failed", "conditions": [{"type": "DisruptionTarget", "status": "True"}]});
        model.patch(&model.active()[0], json!({"status": status}));
        model.advance(60);
        model.exit_first(1);
        model.advance(60);
        model.exit_first(42);
        assert_finished(model, "Failed", "PodFailurePolicy", [0, 2]);
        let message = "Container main for pod ns/w-x2 failed with exit code 42 matching FailJob rule at index 2";
        assert_eq!(model.condition("Failed")["message"], message);
    });
}

#[test]
fn replacement_policy_decides_on_terminating_pods() {
    for (policy, active) in [("TerminatingOrFailed", 1), ("Failed", 0)] {
        with_every_cut(&job(json!({"podReplacementPolicy": policy})), |model| {
            model.settle();
            model.delete(&model.active()[0]);
            model.advance(10);
            assert_eq!(model.active().len(), active);
            model.stop_terminating();
            model.exit_first(0);
            assert_finished(model, "Complete", "CompletionsReached", [1, 1]);
        });
    }
}

#[test]
fn deleted_gated_pod_is_replaced() {
    let mut model = Model::new(&job(json!({"podReplacementPolicy": "Failed"})));
    model.settle();
    let metadata = json!({"deletionTimestamp": model.now.to_string(), "deletionGracePeriodSeconds": 0});
    model.patch("w-x0", json!({"metadata": metadata}));
    model.advance(10);
    model.exit_first(0);
    assert_finished(&model, "Complete", "CompletionsReached", [1, 1]);
}

#[test]
fn killed_sidecar_does_not_fail_the_job() {
    let rule = json!({"action": "FailJob", "onExitCodes": {"operator": "In", "values": [137]}});
    let mut model = Model::new(&job(json!({"backoffLimit": 0, "podFailurePolicy": {"rules": [rule]}})));
    model.settle();
    let sidecar = json!({"name": "logs", "restartCount": 3, "state": {"terminated": {"exitCode": 137}}});
    model.patch("w-x0", json!({"status": {"initContainerStatuses": [sidecar]}}));
    model.exit_first(0);
    assert_finished(&model, "Complete", "CompletionsReached", [1, 0]);
}

#[test]
fn finished_job_expires() {
    with_every_cut(&job(json!({"ttlSecondsAfterFinished": 100})), |model| {
        model.advance(500);
        model.exit_first(0);
        assert_eq!(model.timer(), Some(100));
        model.advance(100);
        assert!(model.all("Job").is_empty());
    });
}

#[test]
fn foreign_job_is_left_alone() {
    Model::new(&job(json!({"managedBy": "example.com/queue"}))).assert_idle();
}

#[test]
fn deleted_job_releases_only_its_own_finalizer() {
    let mut model = Model::new(&job(json!({"template": {"metadata": {"finalizers": ["example.com/keep"]}}})));
    model.patch("w", json!({"metadata": {"finalizers": ["foregroundDeletion"]}}));
    model.delete("w");
    assert_eq!(model.get("w-x0")["metadata"]["finalizers"], json!(["example.com/keep"]));
}

#[test]
fn rejected_template_is_reported_once() {
    let mut model = Model::new(&job(json!({})));
    model.rejection = Some("violates PodSecurity");
    model.settle();
    model.advance(5);
    assert_eq!((model.writes, &model.condition("ReplicaFailure")["message"]), (1, &json!("violates PodSecurity")));
    model.rejection = None;
    model.settle();
    assert_eq!((model.active().len(), model.condition("ReplicaFailure")), (1, &Value::Null));
}

#[test]
fn huge_job_has_small_plans() {
    for mode in ["Indexed", "NonIndexed"] {
        let model = Model::new(&job(json!({"completions": i32::MAX, "parallelism": 100_000, "completionMode": mode})));
        assert_eq!(model.plan(None).writes.len(), 33);
    }
}
