//! Sequences that the generator does not produce.

use serde_json::{Value, json};

use crate::differential::sequence::{Step, Verb};

/// Returns each sequence with its kind.
pub(crate) fn sequences() -> Vec<(&'static str, Vec<Step>)> {
    vec![
        ("Service", conditions_without_time(json!({"ports": [{"port": 80}]}))),
        ("PodDisruptionBudget", conditions_without_time(json!({"minAvailable": 1}))),
        ("Pod", binding()),
        ("Pod", binding_of_deleted_pod()),
    ]
}

fn conditions_without_time(spec: Value) -> Vec<Step> {
    let mut steps = vec![Step::new(Verb::Create, "", json!({"spec": spec}))];
    for verb in [Verb::Edit, Verb::MergePatch, Verb::StrategicPatch, Verb::Apply] {
        let omitted = json!({"type": format!("{verb:?}"), "status": "True", "reason": "Omitted", "message": "m"});
        let null =
            json!({"type": format!("{verb:?}2"), "status": "True", "reason": "Null", "lastTransitionTime": null});
        for condition in [omitted, null] {
            let body = json!({"status": {"conditions": [condition]}});
            steps.push(Step { subresource: "status", ..Step::new(verb, "fieldManager=ann", body) });
        }
    }

    steps.push(Step::new(Verb::Edit, "", json!({"metadata": {"labels": {"a": "b"}}})));
    steps
}

fn bind(query: &str, metadata: Value) -> Step {
    let body = json!({"metadata": metadata, "target": {"name": "edge"}});
    Step { subresource: "binding", ..Step::new(Verb::Create, query, body) }
}

fn binding() -> Vec<Step> {
    let spec = json!({"containers": [{"name": "a", "image": "i"}], "schedulingGates": [{"name": "a"}]});
    vec![
        bind("", json!({})),
        Step::new(Verb::Create, "", json!({"spec": spec})),
        bind("", json!({})),
        Step::new(Verb::MergePatch, "", json!({"spec": {"schedulingGates": null}})),
        bind("", json!({"uid": "other"})),
        bind("", json!({"resourceVersion": "1"})),
        bind("", json!({"namespace": "other"})),
        bind("dryRun=All", json!({})),
        bind("", json!({"annotations": {"chosen-by": "ann"}})),
        bind("", json!({})),
    ]
}

fn binding_of_deleted_pod() -> Vec<Step> {
    let pod =
        json!({"metadata": {"finalizers": ["example.com/a"]}, "spec": {"containers": [{"name": "a", "image": "i"}]}});
    vec![Step::new(Verb::Create, "", pod), Step::new(Verb::Delete, "", json!({})), bind("", json!({}))]
}
