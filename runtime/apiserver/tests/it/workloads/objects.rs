//! Defaults, generations, statuses and the handling of template fields.

use serde_json::{Value, json};

use super::{KINDS, collection, create, web, workload, yaml};
use crate::it::client::{APPLY, MERGE, STRATEGIC};
use crate::it::server::Server;

/// Returns the field path of a kind's pod template.
fn template_path(kind: &str) -> &'static str {
    match kind {
        "PodTemplate" => "template",
        "CronJob" => "spec.jobTemplate.spec.template",
        _ => "spec.template",
    }
}

/// Returns a patch, as YAML, that sets fields in the spec of a kind's pod template.
fn pod_spec(kind: &str, fields: &str) -> String {
    template_path(kind).rsplit('.').fold(format!("spec: {{{fields}}}"), |inner, field| format!("{field}: {{{inner}}}"))
}

fn template<'a>(kind: &str, object: &'a Value) -> &'a Value {
    template_path(kind).split('.').fold(object, |value, field| &value[field])
}

#[tokio::test]
async fn each_kind_gets_its_defaults() {
    let server = Server::start().await;
    let expected = [
        ("Deployment", "/spec/strategy/rollingUpdate/maxSurge", json!("25%")),
        ("ReplicaSet", "/status/replicas", json!(0)),
        ("DaemonSet", "/spec/updateStrategy/rollingUpdate/maxUnavailable", json!(1)),
        ("StatefulSet", "/spec/updateStrategy/rollingUpdate", json!({"maxUnavailable": 1, "partition": 0})),
        ("Job", "/spec/backoffLimit", json!(6)),
        ("CronJob", "/spec/concurrencyPolicy", json!("Allow")),
        ("ReplicationController", "/spec/selector", json!({"app": "web"})),
        ("PodTemplate", "/template/spec/restartPolicy", json!("Always")),
    ];
    for (kind, pointer, value) in expected {
        let object = create(&server.client(), kind, "").await;
        assert_eq!(object.pointer(pointer), Some(&value), "{kind}");
        assert_eq!(object["metadata"]["generation"], 1, "{kind}");
        let pod = &template(kind, &object)["spec"];
        assert_eq!(pod["containers"][0]["imagePullPolicy"], "IfNotPresent", "{kind}");
        assert!(pod["enableServiceLinks"].is_null() && pod["nodeName"].is_null(), "{pod}");
    }
}

#[tokio::test]
async fn equivalent_template_is_not_a_change() {
    let server = Server::start().await;
    let client = server.client();
    let verbose = "hostNetwork: false, volumes: [], nodeSelector: {}, containers: [{name: app, image: 'app:1', \
        args: [], tty: false, env: [{name: A, value: ''}], resources: {limits: {cpu: 0.5}, requests: {}}}]";
    let terse = "containers: [{name: app, image: 'app:1', env: [{name: A}], resources: {limits: {cpu: 500m}}}]";
    for kind in KINDS {
        let created = create(&client, kind, &pod_spec(kind, verbose)).await;
        assert_eq!(client.put(&web(kind), &created).await.ok(), created, "{kind}");
        for fields in [terse, verbose] {
            assert_eq!(client.patch(&web(kind), MERGE, &yaml(&pod_spec(kind, fields))).await.ok(), created, "{kind}");
        }
    }
}

#[tokio::test]
async fn template_fields_get_a_pods_diagnostics() {
    let server = Server::start().await;
    let client = server.client();
    let ignored = "bogus: 1, shareProcessNamespace: true, os: {name: linux}, schedulingGroup: {podGroupName: g}, \
        containers: [{name: app, image: i, lifecycle: {stopSignal: SIGHUP}}]";
    let refused = "containers: [{name: app, image: i, volumeDevices: [{name: d, devicePath: /d}]}]";
    let pod = yaml(&format!("apiVersion: v1, kind: Pod, metadata: {{name: web}}, spec: {{{ignored}}}"));
    let of_pod = client.post(&format!("{}?dryRun=All", collection("Pod", "default")), &pod).await.warnings();
    assert!(of_pod.len() >= 2, "{of_pod:?}");
    for kind in KINDS {
        let (all, path) = (collection(kind, "default"), template_path(kind));
        let (code, _, message) = client.post(&all, &workload(kind, &pod_spec(kind, refused))).await.error();
        assert!(
            code == 422 && message.contains(&format!("{path}.spec.containers[0].volumeDevices: Forbidden")),
            "{message}"
        );
        let (code, _, message) = client.post(&all, &workload(kind, &pod_spec(kind, "containers: 1"))).await.error();
        assert!(code == 400 && message.contains(&format!("{path}.spec.containers: expected a list")), "{message}");
        let reply = client.post(&all, &workload(kind, &pod_spec(kind, ignored))).await;
        let expected: Vec<String> =
            of_pod.iter().map(|text| text.replacen("spec.", &format!("{path}.spec."), 1)).collect();
        assert_eq!((reply.code, reply.warnings()), (201, expected), "{kind}");
        let labelled = client.patch(&web(kind), MERGE, &yaml("metadata: {labels: {a: b}}")).await;
        assert_eq!((labelled.code, labelled.warnings()), (200, vec![]), "{kind}");
    }
}

#[tokio::test]
async fn own_fields_get_no_warning() {
    let server = Server::start().await;
    let claims =
        "[{metadata: {name: data}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1000}}}}]";
    let spec = format!(
        "spec: {{replicas: 3, serviceName: web, volumeClaimTemplates: {claims}, template: {{spec: {{hostNetwork: true, \
         containers: [{{name: app, image: i, ports: [{{containerPort: 80}}], \
         volumeMounts: [{{name: data, mountPath: /d}}]}}]}}}}}}"
    );
    let path = format!("{}?fieldValidation=Strict", collection("StatefulSet", "default"));
    let reply = server.client().post(&path, &workload("StatefulSet", &spec)).await;
    assert_eq!(reply.ok()["spec"]["volumeClaimTemplates"][0]["spec"]["resources"]["requests"]["storage"], "1k");
    assert!(reply.warnings().iter().all(|warning| warning.contains("spec.template.")), "{:?}", reply.warnings());
    let misplaced = workload("StatefulSet", "spec: {replica: 1, template: {kind: Pod}}");
    let (_, _, message) = server.client().post(&path, &misplaced).await.error();
    assert!(message.contains("\"spec.template.kind\"") && message.contains("\"spec.replica\""), "{message}");
}

#[tokio::test]
async fn status_and_spec_have_separate_endpoints() {
    let server = Server::start().await;
    let client = server.client();
    for kind in ["Deployment", "ReplicaSet", "DaemonSet", "StatefulSet", "ReplicationController"] {
        let created = create(&client, kind, "status: {observedGeneration: 9}").await;
        assert!(created["status"]["observedGeneration"].is_null(), "{kind}");
        let (both, status) =
            (yaml("spec: {minReadySeconds: 5}, status: {observedGeneration: 1}"), web(kind) + "/status");
        let updated = client.patch(&status, MERGE, &both).await.ok();
        assert_eq!((&updated["spec"], &updated["metadata"]["generation"]), (&created["spec"], &json!(1)), "{kind}");
        let both = yaml("spec: {minReadySeconds: 5}, status: {observedGeneration: 2}");
        let updated = client.patch(&web(kind), MERGE, &both).await.ok();
        assert_eq!(
            (&updated["status"]["observedGeneration"], &updated["metadata"]["generation"]),
            (&json!(1), &json!(2))
        );
        let (code, _, message) = client.patch(&status, MERGE, &yaml("status: {observedGeneration: -1}")).await.error();
        assert!(code == 422 && message.contains("status.observedGeneration: Invalid value"), "{message}");
    }
}

#[tokio::test]
async fn generation_follows_upstream() {
    let server = Server::start().await;
    let client = server.client();
    let patched =
        async |path: String, patch: &str| client.patch(&path, MERGE, &yaml(patch)).await.ok()["metadata"].take();
    for kind in ["Deployment", "DaemonSet", "PodTemplate"] {
        create(&client, kind, "").await;
        assert_eq!(patched(web(kind), "metadata: {labels: {a: b}}").await["generation"], 1, "{kind}");
        assert_eq!(patched(web(kind), &pod_spec(kind, "hostname: a")).await["generation"], 2, "{kind}");
    }
    let metadata = patched(web("DaemonSet"), "spec: {minReadySeconds: 1}").await;
    assert_eq!(metadata["annotations"]["deprecated.daemonset.template.generation"], "2");
    let metadata = patched(web("Deployment") + "/status", "metadata: {annotations: {a: b}}").await;
    assert_eq!((&metadata["annotations"]["a"], &metadata["generation"]), (&json!("b"), &json!(2)));
    assert_eq!(patched(web("Deployment"), "metadata: {annotations: {a: c}}").await["generation"], 3);
}

#[tokio::test]
async fn template_lists_merge_by_key() {
    let server = Server::start().await;
    let client = server.client();
    for kind in KINDS.into_iter().filter(|kind| *kind != "Job") {
        create(&client, kind, &pod_spec(kind, "containers: [{name: app, image: i, env: [{name: A, value: a}]}]")).await;
        let patch = yaml(&pod_spec(kind, "containers: [{name: app, env: [{name: B, value: b}]}]"));
        let patched = client.patch(&web(kind), STRATEGIC, &patch).await.ok();
        let app = &template(kind, &patched)["spec"]["containers"][0];
        assert_eq!((&app["image"], app["env"].as_array().map(Vec::len)), (&json!("i"), Some(2)), "{kind}");
    }
}

#[tokio::test]
async fn server_side_apply_shares_a_template() {
    let server = Server::start().await;
    let client = server.client();
    let apply = async |manager: &str, containers: &str| {
        let object = workload("Deployment", &pod_spec("Deployment", &format!("containers: [{containers}]")));
        client.patch(&format!("{}?fieldManager={manager}", web("Deployment")), APPLY, &object).await.ok()
    };
    let dns =
        "{name: dns, image: i, ports: [{name: t, containerPort: 53}, {name: u, containerPort: 53, protocol: UDP}]}";
    let created = apply("a", dns).await;
    assert_eq!(apply("a", dns).await, created);
    let shared = apply("b", "{name: proxy, image: i}").await;
    let containers = &shared["spec"]["template"]["spec"]["containers"];
    assert_eq!((&containers[0]["ports"][1]["protocol"], &containers[1]["name"]), (&json!("UDP"), &json!("proxy")));
}
