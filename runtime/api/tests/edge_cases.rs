//! Known edge cases in the handling of API objects.

use husk_api::{Gate, Gates, core_spec, default_pod, drop_disabled_fields, k8s, pod_from_json, validate_pod_with};
use serde_json::{Value, json};

const NAMES: [&str; 4] = [
    "ContainerStopSignals",
    "GenericWorkload",
    "TaintTolerationComparisonOperators",
    "UserNamespacesHostNetworkSupport",
];

fn pod(spec: Value) -> k8s::Pod {
    let mut pod = pod_from_json(&json!({"metadata": {"name": "p", "namespace": "d"}, "spec": spec})).expect("a pod");
    default_pod(&mut pod);
    pod
}

/// Returns every combination of the gates in `NAMES`.
fn all_gates() -> Vec<Gates> {
    let enabled = |bits: usize| {
        let mut gates = Gates::UPSTREAM;
        for (bit, name) in NAMES.iter().enumerate() {
            assert!(bits & (1 << bit) == 0 || gates.enable(name), "{name} is a gate");
        }
        gates
    };
    (0..1 << NAMES.len()).map(enabled).collect()
}

#[test]
fn edge_32_disabled_feature_has_no_effect() {
    let lifecycle = json!({"preStop": {"sleep": {"seconds": 3}}});
    let plain = json!({
        "os": {"name": "linux"},
        "tolerations": [{"key": "k", "operator": "Exists", "effect": "NoExecute", "tolerationSeconds": 5}],
        "initContainers": [{"name": "s", "image": "i", "restartPolicy": "Always", "lifecycle": lifecycle}],
        "containers": [{"name": "a", "image": "i", "lifecycle": lifecycle}],
    });
    // A pod that uses no gated feature is unaffected by the gates.
    let untouched = pod(plain.clone());
    for gates in all_gates() {
        let mut same = untouched.clone();
        drop_disabled_fields(&mut same, &gates);
        assert_eq!(same, untouched, "{gates:?}");
        assert_eq!(validate_pod_with(&same, &gates), [], "{gates:?}");
    }
    // With a feature disabled, a pod that uses it equals one that does not.
    let mut with_features = plain;
    with_features["schedulingGroup"] = json!({"podGroupName": "g"});
    for list in ["initContainers", "containers"] {
        with_features[list][0]["lifecycle"]["stopSignal"] = json!("SIGUSR1");
    }
    for gates in all_gates() {
        let mut dropped = pod(with_features.clone());
        drop_disabled_fields(&mut dropped, &gates);
        let (spec, without) = (core_spec(&dropped), core_spec(&untouched));
        if !gates.has(Gate::ContainerStopSignals) {
            assert_eq!(spec.containers, without.containers, "{gates:?}");
            assert_eq!(spec.init_containers, without.init_containers, "{gates:?}");
        }
        if !gates.has(Gate::GenericWorkload) {
            assert_eq!(spec.placement, without.placement, "{gates:?}");
        }
        if gates == Gates::UPSTREAM {
            assert_eq!(dropped, untouched);
        }
    }
    // With the feature enabled, the fields take effect.
    let on = core_spec(&pod(with_features));
    assert_eq!(on.containers[0].stop_signal.as_deref(), Some("SIGUSR1"));
    assert_ne!(on.placement, core_spec(&untouched).placement);
}
