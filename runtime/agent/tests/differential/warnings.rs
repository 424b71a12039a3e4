//! Compares the warnings about valid objects, and provokes each of them with the objects in `warnings.yaml`.

use std::collections::BTreeSet;

use husk_api::Gates;
use husk_api::json::{items, name, text};
use husk_api::manifest::{Audience, Reader, template_path};
use husk_api::warnings::for_manifest;
use husk_apiserver::ManifestKinds;
use serde_json::{Value, json};

use crate::differential::compare::Difference;
use crate::differential::patches::merge;
use crate::differential::sequence::Kind;
use crate::differential::servers::Servers;

/// Parts of the warnings that are not compared: those of decoding, and those that only Husk has a reason for.
const IGNORED: [&str; 5] = [
    "unknown field",
    "ownerReferences contains duplicate",
    "it has no effect",
    "runs without a token",
    ": not changed",
];

/// Returns the warnings that only one server has sent with its latest response.
pub(crate) fn difference(servers: &Servers, kind: &Kind) -> Option<Difference> {
    let is_compared =
        has_pod(kind) || ["PersistentVolumeClaim", "Service", "ServiceAccount"].contains(&kind.resource.kind);
    let [husk, upstream] = [0, 1].map(|side| latest(servers, side));

    (is_compared && husk != upstream).then(|| Difference {
        path: "/warnings".into(),
        husk: Some(husk.difference(&upstream).cloned().collect()),
        upstream: Some(upstream.difference(&husk).cloned().collect()),
    })
}

fn latest(servers: &Servers, side: usize) -> BTreeSet<String> {
    let all = servers.connections[side].warnings.iter();
    // Upstream omits or misspells `spec` in the paths of a StatefulSet's claim templates.
    all.filter(|warning| !IGNORED.iter().any(|part| warning.contains(part)))
        .map(|warning| warning.replace("].spec.", "].").replace("].Spec.", "]."))
        .collect()
}

fn has_pod(kind: &Kind) -> bool {
    kind.resource.kind == "Pod" || template_path(kind.resource.kind).is_some()
}

/// Writes the objects of `warnings.yaml`, and returns a report for each disagreement.
pub(crate) fn reports(servers: &mut Servers, kinds: &[Kind]) -> Vec<String> {
    let cases = husk_api::json_of_yaml_bytes(include_bytes!("warnings.yaml")).expect("valid YAML").value;
    let plain = json!({"spec": {"containers": [{"name": "a", "image": "i"}]}});
    let mut reports = Vec::new();

    for kind in kinds {
        let templates = items(&cases["templates"]).iter().filter(|_| has_pod(kind));
        let mut objects: Vec<Value> = templates.map(|template| with_template(kind, template)).collect();
        for fields in items(&cases["objects"]).iter().filter(|fields| fields["kind"] == kind.resource.kind) {
            let mut object = with_template(kind, &plain);
            merge(&mut object, fields);
            objects.push(object);
        }

        for (index, mut object) in objects.into_iter().enumerate() {
            if name(&object).is_empty() {
                object["metadata"]["name"] = format!("w{index}").into();
            }
            let problem = check(servers, kind, &object).err();
            reports.extend(problem.map(|problem| format!("{} {}: {problem}", text(&object["kind"]), name(&object))));
        }
    }
    reports
}

/// Creates an object, changes its labels and then its spec, and compares the warnings of each step.
fn check(servers: &mut Servers, kind: &Kind, object: &Value) -> Result<(), String> {
    let mut write = |method: &str, path: &str, media_type: &str, body: &Value| {
        let replies = servers.request(method, path, media_type, [&body.to_string(); 2]);
        if let Some((code, error)) = replies.iter().find(|(code, _)| *code >= 300) {
            return Err(format!("{method}: {code} {error}"));
        }
        difference(servers, kind).map_or(Ok(latest(servers, 1)), |found| Err(format!("{method}: {found:?}")))
    };

    let collection = kind.collection(&kind.api_version);
    let expected = write("POST", &format!("{collection}?fieldValidation=Ignore"), "json", object)?;

    let path = format!("{collection}/{}", name(object));
    write("PATCH", &path, "merge-patch+json", &json!({"metadata": {"labels": {"changed": "yes"}}}))?;
    let change = match kind.resource.kind {
        "Pod" | "Job" => json!({"spec": {"activeDeadlineSeconds": 9}}),
        _ => nested(kind, json!({"spec": {"hostname": "changed"}})),
    };
    write("PATCH", &path, "merge-patch+json", &change)?;

    // `husk check` has the same messages, each with the path of a field.
    let reader = Reader::new(Some(&ManifestKinds), Audience::Agent, Gates::default());
    let offline = for_manifest(&reader.read(&object.to_string(), "file"), "file");
    let is_reported = |warning: &String| offline.iter().any(|problem| warning.ends_with(&problem.message));
    if expected.is_empty() || offline.len() != expected.len() || !expected.iter().all(is_reported) {
        return Err(format!("the manifest has {offline:?}, upstream {expected:?}"));
    }
    Ok(())
}

/// Returns an object with only a pod or a pod template, or an empty one if the kind has neither.
fn nested(kind: &Kind, template: Value) -> Value {
    match template_path(kind.resource.kind) {
        Some(path) => path.rsplit('.').fold(template, |inner, field| json!({field: inner})),
        None if has_pod(kind) => template,
        None => json!({}),
    }
}

/// Returns a minimal object of a kind.
fn with_template(kind: &Kind, template: &Value) -> Value {
    let mut template = template.clone();
    template["metadata"]["labels"]["app"] = "a".into();
    if kind.resource.group == "batch" {
        template["spec"]["restartPolicy"] = "Never".into();
    }

    let mut object = nested(kind, template);
    object["apiVersion"] = kind.api_version.as_str().into();
    object["kind"] = kind.resource.kind.into();
    if kind.resource.group == "apps" {
        object["spec"]["selector"]["matchLabels"]["app"] = "a".into();
    } else if kind.resource.kind == "CronJob" {
        object["spec"]["schedule"] = "@daily".into();
    }
    object
}
