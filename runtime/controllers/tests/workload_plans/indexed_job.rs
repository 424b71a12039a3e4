use serde_json::{Value, json};

use crate::workload_plans::job::{assert_finished, job};
use crate::workload_plans::model::{Model, with_every_cut};

fn indexed(completions: i32, mut spec: Value) -> Value {
    spec["completionMode"] = "Indexed".into();
    spec["completions"] = completions.into();
    spec["parallelism"] = completions.into();
    job(spec)
}

fn exit(model: &mut Model, index: i32, code: i32) {
    let pods: Vec<_> = model.active().into_iter().filter(|pod| pod.starts_with(&format!("w-{index}-"))).collect();
    assert_eq!(pods.len(), 1);
    model.exit(&pods[0], code);
}

#[test]
fn pod_carries_its_index() {
    let mut model = Model::new(&indexed(2, json!({})));
    model.settle();
    let (pod, key) = (model.get("w-1-x1"), "batch.kubernetes.io/job-completion-index");
    assert_eq!([&pod["metadata"]["labels"][key], &pod["metadata"]["annotations"][key]], ["1"; 2]);
    assert_eq!(pod["spec"]["hostname"], "w-1");
    let variable = &pod["spec"]["containers"][0]["env"][0];
    assert_eq!(variable["name"], "JOB_COMPLETION_INDEX");
    assert_eq!(variable["valueFrom"]["fieldRef"]["fieldPath"], format!("metadata.labels['{key}']"));
}

#[test]
fn each_index_completes_once() {
    with_every_cut(&indexed(5, json!({})), |model| {
        model.settle();
        exit(model, 2, 1);
        model.advance(10);
        for (index, completed) in [(4, "4"), (0, "0,4"), (1, "0,1,4"), (2, "0-2,4"), (3, "0-4")] {
            exit(model, index, 0);
            assert_eq!(model.status()["completedIndexes"], completed);
        }
        assert_finished(model, "Complete", "CompletionsReached", [5, 1]);
        assert_eq!(model.created("Pod").len(), 6);
    });
}

#[test]
fn indexes_back_off_and_fail_separately() {
    with_every_cut(&indexed(2, json!({"backoffLimitPerIndex": 2})), |model| {
        model.settle();
        for delay in [10, 20] {
            let failed = model.active().pop().unwrap();
            exit(model, 1, 1);
            model.delete(&failed);
            assert_eq!(model.timer(), Some(delay));
            model.advance(delay);
        }
        exit(model, 1, 1);
        model.advance(600);
        assert_eq!((&model.status()["failedIndexes"], model.active().len()), (&json!("1"), 1));
        exit(model, 0, 0);
        assert_finished(model, "Failed", "FailedIndexes", [1, 3]);
    });
}

#[test]
fn too_many_failed_indexes_end_the_job() {
    let rules = json!([
        {"action": "FailIndex", "onExitCodes": {"operator": "In", "values": [42]}},
        {"action": "Ignore", "onExitCodes": {"operator": "In", "values": [7]}},
    ]);
    let spec = json!({"backoffLimitPerIndex": 1, "maxFailedIndexes": 1, "podFailurePolicy": {"rules": rules}});
    with_every_cut(&indexed(3, spec), |model| {
        model.settle();
        exit(model, 0, 42);
        for code in [7, 7, 1, 1] {
            exit(model, 1, code);
            model.advance(600);
        }
        model.stop_terminating();
        assert_finished(model, "Failed", "MaxFailedIndexesExceeded", [0, 4]);
        assert_eq!(model.status()["failedIndexes"], "0,1");
    });
}

#[test]
fn success_policy_stops_the_other_pods() {
    let rules = json!([{"succeededCount": 4}, {"succeededIndexes": "0-2", "succeededCount": 2}]);
    with_every_cut(&indexed(5, json!({"successPolicy": {"rules": rules}})), |model| {
        model.settle();
        [0, 4, 2].into_iter().for_each(|index| exit(model, index, 0));
        assert_eq!(model.condition("SuccessCriteriaMet")["message"], "Matched rules at index 1");
        assert_eq!((model.terminating().len(), model.condition("Complete")), (2, &Value::Null));
        model.stop_terminating();
        assert_finished(model, "Complete", "SuccessPolicy", [3, 0]);
    });
}

#[test]
fn shrinking_drops_high_indexes() {
    with_every_cut(&indexed(4, json!({})), |model| {
        model.settle();
        exit(model, 3, 0);
        model.edit(json!({"completions": 2, "parallelism": 2}));
        model.stop_terminating();
        [0, 1].into_iter().for_each(|index| exit(model, index, 0));
        assert_finished(model, "Complete", "CompletionsReached", [2, 0]);
    });
}
