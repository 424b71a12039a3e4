//! The API of the workload kinds. No workload controller and no garbage collector runs in these tests.

mod budgets;
mod jobs;
mod kubectl;
mod objects;
mod propagation;
mod scale;
mod validation;

use husk_apiserver::{RESOURCES, Resource};
use serde_json::{Value, json};

use crate::it::client::Client;

/// The kinds that have a pod template.
const KINDS: [&str; 8] =
    ["Deployment", "ReplicaSet", "DaemonSet", "StatefulSet", "Job", "CronJob", "ReplicationController", "PodTemplate"];

fn resource(kind: &str) -> &'static Resource {
    RESOURCES.iter().find(|resource| resource.kind == kind).expect("it is served")
}

fn collection(kind: &str, namespace: &str) -> String {
    let resource = resource(kind);
    let root = if resource.group.is_empty() { "api" } else { "apis" };
    format!("/{root}/{}/namespaces/{namespace}/{}", resource.api_version(), resource.plural)
}

/// Returns the path of the object `web` in the default namespace.
fn web(kind: &str) -> String {
    format!("{}/web", collection(kind, "default"))
}

/// Returns a valid object named `web`, after applying a JSON merge patch that is written as YAML.
fn workload(kind: &str, patch: &str) -> Value {
    let mut template = json!({
        "metadata": {"labels": {"app": "web"}},
        "spec": {"containers": [{"name": "app", "image": "app:1"}]},
    });
    if kind.ends_with("Job") {
        template["spec"]["restartPolicy"] = "Never".into();
    }
    let mut object = match kind {
        "PodTemplate" => json!({"template": template}),
        "ControllerRevision" => json!({"revision": 1, "data": {"spec": {"template": template}}}),
        "Job" | "ReplicationController" => json!({"spec": {"template": template}}),
        "CronJob" => json!({"spec": {"schedule": "*/5 * * * *", "jobTemplate": {"spec": {"template": template}}}}),
        _ => json!({"spec": {"selector": {"matchLabels": {"app": "web"}}, "template": template}}),
    };
    let identity = json!({"apiVersion": resource(kind).api_version(), "kind": kind, "metadata": {"name": "web"}});
    merge(&mut object, &identity);
    merge(&mut object, &yaml(patch));
    object
}

/// Parses the entries of a YAML flow mapping.
fn yaml(entries: &str) -> Value {
    husk_api::json_of_yaml(&format!("{{{entries}}}")).expect("YAML").value
}

fn merge(object: &mut Value, patch: &Value) {
    match patch.as_object() {
        Some(fields) if object.is_object() => fields.iter().for_each(|(name, value)| merge(&mut object[name], value)),
        _ => *object = patch.clone(),
    }
}

async fn create(client: &Client, kind: &str, patch: &str) -> Value {
    client.post(&collection(kind, "default"), &workload(kind, patch)).await.ok()
}
