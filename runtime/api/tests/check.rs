//! Tests that invalid input is reported with its field and a remedy.

use husk_api::{Problem, check, default_pod, pod_of, validate_pod};

use crate::seeds;

fn errors(text: &str) -> Vec<String> {
    check(text, "pod.yaml").errors.iter().map(Problem::to_string).collect()
}

/// Returns a pod with one container, with extra container fields in flow style and extra spec lines.
fn pod(container: &str, spec: &str) -> String {
    format!(
        "apiVersion: v1\nkind: Pod\nmetadata: {{name: p}}\nspec:\n  containers:\n  - {{name: c, image: i{container}}}\n{spec}"
    )
}

#[test]
fn seed_manifests_are_valid() {
    // Only an agent accepts a PriorityClass.
    for name in seeds::names().into_iter().filter(|name| name != "alarm-priority.yaml") {
        assert_eq!(check(&seeds::text(&name), &name).errors, []);
    }
}

// spec: POD-03
#[test]
fn all_violations_are_reported_at_once() {
    let long = "a".repeat(300);
    let text = format!(
        "apiVersion: v1\nkind: Pod\nmetadata:\n  name: a/b\nspec:\n  initContainers:\n  - name: same\n    image: i\n    \
         livenessProbe: {{tcpSocket: {{port: 80}}}}\n  containers:\n  - name: same\n    image: i\n  - name: a b\n    image: i\n  \
         - name: {long}\n    image: i\n"
    );
    let errors = errors(&text);
    let expected = [
        "pod.yaml, document 1, line 4: metadata.name: Invalid value \"a/b\": a lowercase RFC 1123 subdomain must",
        "pod.yaml, document 1, line 7: spec.initContainers[0].name: Duplicate value \"same\": the value is already in use; choose another",
        "pod.yaml, document 1, line 9: spec.initContainers[0].livenessProbe: Forbidden: may not be set for init containers",
        "pod.yaml, document 1, line 13: spec.containers[1].name: Invalid value \"a b\": a lowercase RFC 1123 label must",
        "pod.yaml, document 1, line 15: spec.containers[2].name: Invalid value \"aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa…\": \
         must be no more than 63 characters",
    ];
    assert_eq!(errors.len(), expected.len(), "{errors:#?}");
    for (error, start) in errors.iter().zip(expected) {
        assert!(error.starts_with(start), "{error}");
    }
}

#[test]
fn bad_input_names_field_and_rule() {
    let table = [
        (
            pod(", livenessProbe: {exec: {command: [x]}, tcpSocket: {port: 1}}", ""),
            "spec.containers[0].livenessProbe.tcpSocket: Forbidden: may not specify more than 1 handler type",
        ),
        (
            pod(", restartPolicyRules: [{action: Restart, exitCodes: {operator: In, values: [1]}}]", ""),
            "spec.containers[0].restartPolicy: Required value: must specify restartPolicy when restart rules are used",
        ),
        (
            pod(", resources: {requests: {memory: 2Gi}, limits: {memory: 1Gi}}", ""),
            "spec.containers[0].resources.requests: Invalid value: must be less than or equal to memory limit of 1Gi",
        ),
        (
            pod(", resources: {limits: {cpu: -1}}", ""),
            "limits[cpu]: Invalid value -1: must be greater than or equal to 0",
        ),
        (
            pod(", livenessProbe: {exec: {command: [x]}, periodSeconds: -1}", ""),
            "livenessProbe.periodSeconds: Invalid value -1: must be greater than or equal to 0",
        ),
        (
            pod("", "  activeDeadlineSeconds: -5\n"),
            "spec.activeDeadlineSeconds: Invalid value -5: must be between 1 and",
        ),
        (
            pod(", volumeMounts: [{name: v, mountPath: /v}]", ""),
            "spec.containers[0].volumeMounts[0].name: Not found \"v\": the name is not defined in the pod",
        ),
        (
            pod("", "  restartPolicy: Sometimes\n"),
            "spec.restartPolicy: Unsupported value \"Sometimes\": supported values",
        ),
        (
            "apiVersion: v1\nkind: Pod\nmetadata: {name: p}\n".into(),
            "spec.containers: Required value: the field must be set",
        ),
        (
            format!("{}---\n{}", pod("", ""), pod("", "")),
            "document 2, line 10: metadata.name: Pod \"p\" is already defined at line 1; rename one of them",
        ),
    ];
    for (text, part) in table {
        let errors = errors(&text);
        assert!(errors.iter().any(|error| error.contains(part)), "{part}\n{errors:#?}");
    }
}

#[test]
fn templates_are_checked_under_their_own_paths() {
    let job = "apiVersion: batch/v1\nkind: Job\nmetadata: {name: j}\nspec:\n  template:\n    spec:\n      containers:\n      \
               - {name: C, image: i}\n";
    let errors_of_job = errors(job);
    assert!(
        errors_of_job[0].contains("line 6: spec.template.spec.restartPolicy: Unsupported value: supported values: ")
    );
    assert!(errors_of_job[1].contains("line 8: spec.template.spec.containers[0].name: Invalid value \"C\""));
    let deployment = "apiVersion: apps/v1\nkind: Deployment\nmetadata: {name: d}\nspec:\n  selector: {matchLabels: {a: b}}\n  \
                      template:\n    metadata: {labels: {a: c}}\n    spec:\n      containers: [{name: c, image: i}]\n";
    let found = errors(deployment);
    assert_eq!(found.len(), 1, "{found:?}");
    assert!(found[0].contains("spec.template.metadata.labels: Invalid value: `selector` does not match"));
}

#[test]
fn generate_name_is_accepted() {
    let with = |metadata: &str| pod("", "").replace("{name: p}", metadata);
    assert_eq!(check(&with("{generateName: p-}"), "f").errors, []);
    assert!(
        errors(&with("{labels: {a: b}}"))[0]
            .contains("metadata.name: Required value: name or generateName is required")
    );
    assert!(errors(&with("{generateName: Pod-}"))[0].contains("metadata.generateName: Invalid value \"Pod-\""));
}

#[test]
fn defaulting_is_idempotent_and_valid() {
    let text = seeds::text("meter-readout.yaml");
    let mut pod = pod_of(&check(&text, "seed").documents[0].object).unwrap();
    default_pod(&mut pod);
    let once = pod.clone();
    default_pod(&mut pod);
    assert_eq!(pod, once, "defaulting twice changes nothing");
    assert_eq!(validate_pod(&pod), []);
}

#[test]
fn token_projection_needs_no_service_account_name() {
    let volumes = "  volumes:\n  - {name: t, projected: {sources: [{serviceAccountToken: {path: token}}]}}\n";
    assert_eq!(errors(&pod("", volumes)), Vec::<String>::new());
}
