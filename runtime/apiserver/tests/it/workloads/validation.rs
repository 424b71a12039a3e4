//! Field paths and messages for invalid workloads.

use super::{collection, create, web, workload, yaml};
use crate::it::client::{MERGE, Reply};
use crate::it::server::Server;

#[track_caller]
fn assert_invalid(reply: &Reply, input: &str, expected: &str) {
    assert_eq!(reply.code, 422, "{input}: {:?}", reply.bytes);
    let (_, _, message) = reply.error();
    assert!(message.contains(expected), "{input}: {message}");
}

/// Checks that a kind is rejected with each set of fields in its spec.
async fn assert_rejected(kind: &str, table: &[(&str, &str)]) {
    let server = Server::start().await;
    for (spec, expected) in table {
        let object = workload(kind, &format!("spec: {{{spec}}}"));
        assert_invalid(&server.client().post(&collection(kind, "default"), &object).await, spec, expected);
    }
}

#[tokio::test]
async fn invalid_selectors_and_templates_are_rejected() {
    let table = [
        ("selector: null", "spec.selector: Required value"),
        ("selector: {matchLabels: {app: other}}", "spec.template.metadata.labels: Invalid value: `selector` does not"),
        ("selector: {matchExpressions: [{key: a, operator: Exists}]}", "`selector` does not match template `labels`"),
        (
            "selector: {matchExpressions: [{key: a, operator: In}]}",
            "spec.selector.matchExpressions[0].values: Required",
        ),
        ("minReadySeconds: -1", "spec.minReadySeconds: Invalid value: -1: must be greater than or equal to 0"),
        ("template: null", "spec.template.spec.containers: Required value"),
        ("template: {metadata: {labels: {a: 'b c'}}}", "spec.template.labels: Invalid value"),
        ("template: {spec: {containers: [{name: a}]}}", "spec.template.spec.containers[0].image: Required value"),
        (
            "template: {spec: {restartPolicy: Never}}",
            "restartPolicy: Unsupported value: \"Never\": supported values: \"Always\"",
        ),
        ("template: {spec: {activeDeadlineSeconds: 1}}", "spec.template.spec.activeDeadlineSeconds: Forbidden"),
        ("template: {spec: {ephemeralContainers: [{name: e, image: i}]}}", "not allowed in pod template"),
    ];
    for kind in ["Deployment", "ReplicaSet", "DaemonSet", "StatefulSet"] {
        assert_rejected(kind, &table).await;
    }
    let table =
        [("template: null", "spec.template: Required value"), ("selector: {a: b}", "`selector` does not match")];
    assert_rejected("ReplicationController", &table).await;
}

#[tokio::test]
async fn invalid_strategies_are_rejected() {
    let deployment = [
        ("strategy: {type: Fast}", "spec.strategy: Unsupported value"),
        ("strategy: {type: Recreate, rollingUpdate: {}}", "spec.strategy.rollingUpdate: Forbidden"),
        ("strategy: {rollingUpdate: {maxSurge: 0, maxUnavailable: 0%}}", "may not be 0 when `maxSurge` is 0"),
        ("strategy: {rollingUpdate: {maxUnavailable: 101%}}", "must not be greater than 100%"),
        ("strategy: {rollingUpdate: {maxSurge: '1'}}", "maxSurge: Invalid value: \"1\": a valid percent string"),
        (
            "minReadySeconds: 600",
            "spec.progressDeadlineSeconds: Invalid value: 600: must be greater than minReadySeconds",
        ),
    ];
    assert_rejected("Deployment", &deployment).await;
    let daemon_set = [
        ("updateStrategy: {rollingUpdate: {maxSurge: 1}}", "may not be set when maxUnavailable is non-zero"),
        ("updateStrategy: {rollingUpdate: {maxUnavailable: 0}}", "Required value: cannot be 0 when maxSurge is 0"),
    ];
    assert_rejected("DaemonSet", &daemon_set).await;
    let stateful_set = [
        ("podManagementPolicy: Any", "must be 'OrderedReady' or 'Parallel'"),
        ("updateStrategy: {type: OnDelete, rollingUpdate: {}}", "only allowed for updateStrategy 'RollingUpdate'"),
        ("updateStrategy: {rollingUpdate: {maxUnavailable: 0}}", "maxUnavailable: Invalid value: 0: cannot be 0"),
        ("ordinals: {start: -1}", "spec.ordinals.start: Invalid value"),
        ("serviceName: a.b", "spec.serviceName: Invalid value"),
        ("volumeClaimTemplates: [{metadata: {name: d}}]", "spec.volumeClaimTemplates[0].spec.accessModes: Required"),
        (
            "template: {spec: {containers: [{name: a, image: i, volumeMounts: [{name: d, mountPath: /d}]}]}}",
            "spec.template.spec.containers[0].volumeMounts[0].name: Not found",
        ),
    ];
    assert_rejected("StatefulSet", &stateful_set).await;
}

#[tokio::test]
async fn invalid_jobs_are_rejected() {
    let table = [
        ("template: {spec: {restartPolicy: null}}", "Required value: valid values: \"OnFailure\", \"Never\""),
        ("selector: {matchLabels: {app: web}}", "spec.selector: Invalid value: `selector` not auto-generated"),
        ("manualSelector: true", "spec.selector: Required value"),
        ("template: {metadata: {labels: {job-name: a}}}", "metadata.labels[job-name]: Invalid value: must be 'web'"),
        (
            "completionMode: Indexed, parallelism: 2",
            "spec.completions: Required value: when completion mode is Indexed",
        ),
        ("backoffLimitPerIndex: 1", "requires indexed completion mode"),
        ("managedBy: me", "must be a domain-prefixed path"),
        ("podFailurePolicy: {rules: [{action: Ignore}]}", "specifying one of OnExitCodes and OnPodConditions"),
        (
            "podFailurePolicy: {rules: [{action: FailJob, onExitCodes: {operator: In, values: [0]}}]}",
            "spec.podFailurePolicy.rules[0].onExitCodes.values[0]: Invalid value: 0: must not be 0 for the In operator",
        ),
        (
            "completionMode: Indexed, completions: 5, successPolicy: {rules: [{succeededIndexes: '0,2-5'}]}",
            "error parsing succeededIndexes: too large index: \"5\"",
        ),
        (
            "completionMode: Indexed, completions: 5, \
             successPolicy: {rules: [{succeededIndexes: '0,2-4', succeededCount: 5}]}",
            "must be less than or equal to 4 (the number of indexes",
        ),
    ];
    assert_rejected("Job", &table).await;
}

#[tokio::test]
async fn invalid_cron_jobs_are_rejected() {
    let table = [
        ("schedule: null", "spec.schedule: Required value"),
        ("schedule: '61 * * * *'", "spec.schedule: Invalid value"),
        ("schedule: 'TZ=UTC * * * * *'", "use timeZone field instead"),
        ("timeZone: Mars/Olympus", "spec.timeZone: Invalid value"),
        ("timeZone: Local", "timeZone must be an explicit time zone"),
        ("concurrencyPolicy: Queue", "spec.concurrencyPolicy: Unsupported value"),
        ("jobTemplate: {spec: {parallelism: -1}}", "spec.jobTemplate.spec.parallelism: Invalid value"),
        ("jobTemplate: {spec: {selector: {}}}", "`selector` will be auto-generated"),
    ];
    assert_rejected("CronJob", &table).await;
}

#[tokio::test]
async fn names_leave_room_for_derived_names() {
    let server = Server::start().await;
    let table = [
        ("CronJob", "a".repeat(53), "", "must be no more than 52 characters"),
        ("Job", "a".repeat(64), "", "spec.template.labels: Invalid value"),
        ("Job", "a".repeat(62), ", spec: {completionMode: Indexed}", "will not able to create pod with invalid DNS"),
        ("StatefulSet", "a.b".into(), "", "metadata.name: Invalid value"),
    ];
    for (kind, name, rest, expected) in table {
        let object = workload(kind, &format!("metadata: {{name: {name}}}{rest}"));
        assert_invalid(&server.client().post(&collection(kind, "default"), &object).await, kind, expected);
    }
}

#[tokio::test]
async fn immutable_fields_are_protected() {
    let server = Server::start().await;
    let selector = "spec: {selector: {matchExpressions: [{key: app, operator: Exists}]}}";
    let table = [
        ("Deployment", selector, "spec.selector"),
        ("ReplicaSet", selector, "spec.selector"),
        ("DaemonSet", selector, "spec.selector"),
        ("StatefulSet", "spec: {serviceName: other}", "spec.serviceName"),
        ("Job", "spec: {template: {spec: {hostname: a}}}", "spec.template"),
        ("ControllerRevision", "data: {a: b}", "data"),
    ];
    for (kind, patch, field) in table {
        create(&server.client(), kind, "").await;
        let reply = server.client().patch(&web(kind), MERGE, &yaml(patch)).await;
        let value = if kind == "StatefulSet" { "\"other\": " } else { "" };
        assert_invalid(&reply, kind, &format!("is invalid: {field}: Invalid value: {value}field is immutable"));
    }
    assert_eq!(
        server.client().patch(&web("ControllerRevision"), MERGE, &yaml("revision: 3")).await.ok()["revision"],
        3
    );
}
