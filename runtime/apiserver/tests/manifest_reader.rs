//! Tests of the manifest reader with the catalog of served kinds.

use husk_api::manifest::{Audience, Manifest, Reader};
use husk_api::{Gates, Problem};
use husk_apiserver::ManifestKinds;
use serde_json::json;

const POD: &str = "{apiVersion: v1, kind: Pod, metadata: {name: p}, spec: {containers: [{name: c, image: i}]}}";
const TEMPLATE: &str = "{metadata: {labels: {a: b}}, spec: {containers: [{name: c, image: i}]}}";
const JOB_SPEC: &str = "{template: {spec: {restartPolicy: Never, containers: [{name: c, image: i}]}}}";

fn read_for(audience: Audience, text: &str) -> Manifest {
    Reader::new(Some(&ManifestKinds), audience, Gates::default()).read(text, "f")
}

#[track_caller]
fn valid(text: &str) -> Manifest {
    let manifest = read_for(Audience::Agent, text);
    assert_eq!(manifest.errors, []);
    manifest
}

fn lines(problems: &[Problem]) -> String {
    problems.iter().map(|problem| format!("{problem}\n")).collect()
}

fn object(version: &str, kind: &str, rest: &str) -> String {
    format!("apiVersion: {version}\nkind: {kind}\nmetadata: {{name: x}}\n{rest}\n")
}

fn deployment(spec: &str) -> String {
    object(
        "apps/v1",
        "Deployment",
        &format!("spec:\n  selector: {{matchLabels: {{a: b}}}}\n  template: {TEMPLATE}\n  {spec}"),
    )
}

fn cron_job(schedule: &str) -> String {
    object("batch/v1", "CronJob", &format!("spec:\n  schedule: '{schedule}'\n  jobTemplate: {{spec: {JOB_SPEC}}}"))
}

#[test]
fn lists_are_unfolded() {
    let untyped = POD.replace("apiVersion: v1, kind: Pod, ", "").replace("name: p", "name: q");
    let text = format!(
        "{}---\n{{apiVersion: v1, kind: PodList, items: [{POD}, {untyped}]}}\n---\n{{apiVersion: v1, kind: List, items: null}}",
        object("v1", "Namespace", "")
    );
    let manifest = valid(&text);
    let found: Vec<_> = manifest.entries.iter().map(|entry| (entry.kind, &*entry.namespace, &*entry.name)).collect();
    assert_eq!(found, [("Namespace", "", "x"), ("Pod", "default", "p"), ("Pod", "default", "q")]);
}

#[test]
fn unserved_kinds_and_invalid_inert_objects_are_skipped() {
    for (version, kind) in [
        ("networking.k8s.io/v1", "Ingress"),
        ("networking.k8s.io/v1", "IngressClass"),
        ("extensions/v1beta1", "Ingress"),
        ("autoscaling/v2", "HorizontalPodAutoscaler"),
        ("autoscaling/v2beta2", "HorizontalPodAutoscaler"),
        ("storage.k8s.io/v1", "CSINode"),
        ("storage.k8s.io/v1", "CSIDriver"),
        ("serving.knative.dev/v1", "Service"),
        ("example.com/v1", "Pot"),
    ] {
        let manifest = valid(&format!("{}---\n{POD}", object(version, kind, "spec: {a: 1}")));
        assert_eq!(manifest.entries.len(), 1, "{kind}");
        let expected = format!("line 2: kind: {kind} \"x\" is skipped");
        assert!(lines(&manifest.all_warnings()).contains(&expected), "{manifest:?}");
    }
}

#[test]
fn errors_name_line_and_remedy() {
    let budget = |spec: &str| object("policy/v1", "PodDisruptionBudget", &format!("spec:\n  {spec}"));
    for (text, expected) in [
        (
            object("apps/v1", "Deploymnet", ""),
            "line 2: kind: objects of kind Deploymnet are not supported; did you mean Deployment?",
        ),
        (object("v1", "namespace", ""), "did you mean Namespace?"),
        (
            object("extensions/v1beta1", "Deployment", ""),
            "line 1: apiVersion: Deployment of extensions/v1beta1 is not supported; write `apps/v1`",
        ),
        (object("policy/v1beta1", "PodDisruptionBudget", ""), "write `policy/v1`"),
        ("apiVersion: apps/v1\nkind: Dep".into(), "has no name"),
        ("# nothing\n".into(), "contains no object"),
        ("kind: Deployment\n".into(), "`apiVersion: apps/v1`"),
        (budget("minAvailable: 1\n  maxUnavailable: 1"), "line 4: spec: Invalid value"),
        (budget("minAvailible: 1"), "line 5: spec.minAvailible: unknown field"),
        (budget("selector: 5"), "line 5: spec.selector: "),
        ([budget("minAvailable: 1"), budget("minAvailable: 2")].join("---\n"), "is already defined at line 1"),
        (deployment("strategy: {type: Fast}"), "line 7: spec.strategy"),
        (cron_job("often"), "line 5: spec.schedule: Invalid value"),
        (
            cron_job("@daily").replace("image:", "imgae:"),
            "line 6: spec.jobTemplate.spec.template.spec.containers[0].imgae: unknown field; did you mean `image`?",
        ),
    ] {
        let errors = lines(&read_for(Audience::Agent, &text).errors);
        assert!(errors.contains(expected), "{text}\n{errors}");
    }
}

#[test]
fn only_standalone_warns_about_controller_fields() {
    let text = deployment("replicas: 3\n  strategy: {type: Recreate}");
    assert_eq!(valid(&text).warnings, []);
    let warnings = read_for(Audience::Standalone, &text).warnings;
    assert_eq!(warnings.iter().map(|warning| &*warning.path).collect::<Vec<_>>(), ["spec.strategy"]);
}

#[test]
fn privileged_causes_one_warning() {
    for text in [POD.to_owned(), deployment(""), cron_job("@daily")] {
        let manifest = valid(&text.replace("image: i", "image: i, securityContext: {privileged: true}"));
        let [warning] = manifest.warnings.as_slice() else { panic!("{:?}", manifest.warnings) };
        assert!(warning.path.ends_with(".privileged") && warning.message.contains("no effect"), "{warning}");
    }
}

#[test]
fn generated_names_follow_the_content() {
    let job = format!("{{apiVersion: batch/v1, kind: Job, metadata: {{generateName: report-}}, spec: {JOB_SPEC}}}\n");
    let names = |text: &str| valid(text).entries.into_iter().map(|entry| entry.name).collect::<Vec<_>>();
    let twice = names(&format!("{job}---\n{job}"));
    assert!(twice.iter().all(|name| name.starts_with("report-") && name.len() == 12) && twice[0] != twice[1]);
    assert_eq!(names(&job), twice[..1]);
    assert_ne!(names(&job.replace("image: i", "image: j")), twice[..1]);
}

#[test]
fn claim_templates_define_volumes() {
    let claim = "{metadata: {name: data}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}}";
    let set = deployment(&format!("volumeClaimTemplates: [{claim}]")).replace("Deployment", "StatefulSet");
    let mounting =
        |name: &str| set.replace("image: i", &format!("image: i, volumeMounts: [{{name: {name}, mountPath: /d}}]"));
    assert_eq!(valid(&mounting("data")).warnings, []);
    assert!(lines(&read_for(Audience::Agent, &mounting("other")).errors).contains("Not found \"other\""));
}

#[test]
fn saved_objects_lose_their_server_fields() {
    let labels = json!({"batch.kubernetes.io/controller-uid": "u1", "controller-uid": "u1", "job-name": "x"});
    let job = json!({
        "apiVersion": "batch/v1", "kind": "Job", "status": {"succeeded": 1},
        "metadata": {
            "name": "x", "uid": "u1", "resourceVersion": "8", "generation": 1, "labels": labels,
            "creationTimestamp": "2024-01-01T00:00:00Z", "managedFields": [{"manager": "kubectl"}],
        },
        "spec": {
            "selector": {"matchLabels": {"batch.kubernetes.io/controller-uid": "u1"}},
            "template": {
                "metadata": {"labels": labels, "creationTimestamp": null},
                "spec": {"restartPolicy": "Never", "containers": [{"name": "c", "image": "i"}]},
            },
        },
    });
    let read = valid(&job.to_string()).entries[0].written.json.clone();
    assert_eq!(read["metadata"], json!({"name": "x", "labels": {"job-name": "x"}}));
    assert_eq!(read["spec"]["template"]["metadata"], json!({"labels": {"job-name": "x"}}));
    assert!(read.get("status").is_none() && read["spec"].get("selector").is_none(), "{read}");
}

#[test]
fn client_accepts_a_partial_object() {
    let partial = object("v1", "Service", "spec: {selector: {a: b}}");
    assert_eq!(read_for(Audience::Client, &partial).errors, []);
    assert!(lines(&read_for(Audience::Agent, &partial).errors).contains("spec.ports: Required value"));
}

#[test]
fn images_of_all_templates_are_found() {
    let controller = object("v1", "ReplicationController", &format!("spec: {{template: {TEMPLATE}}}"));
    for (text, spec) in
        [(cron_job("@daily"), "spec.jobTemplate.spec.template.spec"), (controller, "spec.template.spec")]
    {
        assert_eq!(valid(&text).entries[0].images(), [(format!("{spec}.containers[0].image"), "i".to_owned())]);
    }
}

#[test]
fn wrong_shapes_are_errors() {
    for resource in ManifestKinds::resources() {
        for rest in [
            "",
            "metadata: 5",
            "metadata: []",
            "metadata: {name: 5}",
            "metadata: {generateName: x, name: 5}",
            "spec: 5",
        ] {
            let text = format!("apiVersion: {}\nkind: {}\n{rest}\n", resource.api_version(), resource.kind);
            let manifest = read_for(Audience::Agent, &text);

            // The kinds that earlier releases skipped are still skipped if they are invalid.
            let skippable = ["HorizontalPodAutoscaler", "Ingress", "IngressClass", "LimitRange", "ResourceQuota"];
            if skippable.contains(&resource.kind) && rest.contains("generateName") {
                assert_eq!((manifest.entries.len(), manifest.skipped.len()), (0, 1), "{text}");
            } else {
                assert_ne!(manifest.errors, [], "{text}");
            }
        }
    }
}

#[test]
fn duplicate_key_is_a_warning() {
    let manifest = valid(&object("policy/v1", "PodDisruptionBudget", "spec:\n  minAvailable: 1\n  minAvailable: 2"));
    assert_eq!(manifest.entries[0].written.json["spec"]["minAvailable"], 2);
    assert!(lines(&manifest.warnings).contains("line 6: spec.minAvailable: the key is repeated"), "{manifest:?}");
}
