//! The warning about workloads that cannot roll on one node.

use husk_api::manifest::{Audience, Reader};
use husk_api::warnings::blocked_rollouts;
use husk_api::{Gates, Problem};

const PORT: &str = "ports: [{containerPort: 80, hostPort: 8080}]";
const PERIPHERAL: &str = "resources: {limits: {serial.husk.dev/gps: 1}}";

/// Returns the warning for a workload with further `fields` and this pod spec.
fn warning(kind: &str, fields: &str, pod: &str) -> Option<Problem> {
    let text = format!(
        "{{apiVersion: apps/v1, kind: {kind}, metadata: {{name: app}}, spec: {{selector: {{matchLabels: {{a: b}}}},
          template: {{metadata: {{labels: {{a: b}}}}, spec: {{{pod}}}}}, {fields}}}}}"
    );
    let manifest = Reader::new(None, Audience::Agent, Gates::default()).read(&text, "app.yaml");

    assert_eq!(manifest.errors, [], "{text}");
    blocked_rollouts(&manifest, "app.yaml").pop()
}

fn app(fields: &str) -> String {
    format!("containers: [{{name: app, image: app, {fields}}}]")
}

fn init(fields: &str) -> String {
    format!("initContainers: [{{name: init, image: app, {fields}}}], {}", app(""))
}

#[test]
fn only_overlapping_strategies_are_reported() {
    for (kind, fields, is_blocked) in [
        ("Deployment", "", true),
        ("Deployment", "replicas: 0", false),
        ("Deployment", "replicas: 4", true),
        ("Deployment", "strategy: {type: Recreate}", false),
        ("Deployment", "strategy: {rollingUpdate: {maxUnavailable: 99%}}", true),
        ("Deployment", "strategy: {rollingUpdate: {maxUnavailable: 1}}", false),
        ("Deployment", "strategy: {rollingUpdate: {maxSurge: 0}}", false),
        ("Deployment", "replicas: 2, strategy: {rollingUpdate: {maxUnavailable: 1}}", true),
        ("Deployment", "replicas: 2, strategy: {rollingUpdate: {maxUnavailable: 100%}}", false),
        ("DaemonSet", "", false),
        ("DaemonSet", "updateStrategy: {rollingUpdate: {maxSurge: 10%, maxUnavailable: 0}}", true),
        ("DaemonSet", "updateStrategy: {type: OnDelete, rollingUpdate: {maxSurge: 1}}", false),
        ("StatefulSet", "", false),
        ("ReplicaSet", "", false),
    ] {
        assert_eq!(warning(kind, fields, &app(PORT)).is_some(), is_blocked, "{kind} {fields}");
    }
}

#[test]
fn replicas_in_a_cluster_have_their_own_nodes() {
    for placement in ["runtimeClassName: husk", "tolerations: [{key: husk.dev/runtime, operator: Exists}]"] {
        let pod = format!("{placement}, {}", app(PERIPHERAL));

        assert!(warning("Deployment", "replicas: 3", &pod).is_some());
        assert_eq!(warning("Deployment", "replicas: 4", &pod), None);
    }
}

#[test]
fn only_exclusive_resources_are_reported() {
    for (pod, held) in [
        (app(PERIPHERAL), Some("serial.husk.dev/gps")),
        (init(PERIPHERAL), Some("serial.husk.dev/gps")),
        (app("resources: {limits: {serial.husk.dev/gps: 0}}"), None),
        (app("resources: {limits: {husk.dev/fuel: 1000, example.com/dongle: 1}}"), None),
        (app(PORT), Some("hostPort 8080/TCP")),
        (app("ports: [{containerPort: 80}]"), None),
        (init(PORT), None),
        (init(&format!("restartPolicy: Always, {PORT}")), Some("hostPort 8080/TCP")),
        (format!("hostNetwork: true, {}", app("ports: [{containerPort: 53, protocol: UDP}]")), Some("port 53/UDP")),
        (format!("hostNetwork: true, {}", app("")), None),
    ] {
        match (warning("Deployment", "", &pod), held) {
            (Some(warning), Some(held)) => assert!(warning.message.contains(held), "{warning}"),
            (warning, held) => assert!(warning.is_none() && held.is_none(), "{pod}: {warning:?}"),
        }
    }
}

#[test]
fn warning_names_object_field_and_remedy() {
    let Problem { path, message, .. } = warning("Deployment", "replicas: 2", &app(PORT)).expect("a warning");

    assert_eq!(path, "spec.strategy");
    for part in ["Deployment \"app\"", "replicas: 1", "maxSurge: 0", "type: Recreate"] {
        assert!(message.contains(part), "{message}");
    }
}
