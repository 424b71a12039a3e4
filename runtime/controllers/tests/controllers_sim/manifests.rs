//! Objects for the tests.

use husk_controllers::merge_patch;
use serde_json::{Value, json};

use crate::controllers_sim::api::kind;

/// Returns an object in the namespace `default`, with the given fields.
pub(crate) fn object(kind_name: &str, name: &str, fields: Value) -> Value {
    let api_version = kind(kind_name).api_version;
    let mut object =
        json!({"apiVersion": api_version, "kind": kind_name, "metadata": {"name": name, "namespace": "default"}});
    merge_patch(&mut object, &fields);
    object
}

/// Returns a pod template with the label `app`.
pub(crate) fn template(app: &str, image: &str) -> Value {
    json!({"metadata": {"labels": {"app": app}}, "spec": {"containers": [{"name": "main", "image": image}]}})
}

/// Returns a workload that runs the image `v1`, with additional fields in its spec.
pub(crate) fn workload(kind: &str, name: &str, spec: Value) -> Value {
    let labels = json!({"app": name});
    let selector = if kind == "ReplicationController" { labels } else { json!({"matchLabels": labels}) };
    let mut object = object(kind, name, json!({"spec": {"selector": selector, "template": template(name, "v1")}}));
    merge_patch(&mut object["spec"], &spec);
    object
}

/// Returns the spec of a Job, with additional fields.
pub(crate) fn job_spec(image: &str, mut spec: Value) -> Value {
    spec["template"] = template("job", image);
    spec["template"]["spec"]["restartPolicy"] = "Never".into();
    spec
}

/// Returns the patch that sets the image of a workload.
pub(crate) fn set_image(image: &str) -> Value {
    json!({"spec": {"template": {"spec": {"containers": [{"name": "main", "image": image}]}}}})
}

/// Returns a blocking reference to an owner.
pub(crate) fn reference(owner: &Value) -> Value {
    let metadata = &owner["metadata"];
    json!({
        "apiVersion": owner["apiVersion"], "kind": owner["kind"], "name": metadata["name"], "uid": metadata["uid"],
        "blockOwnerDeletion": true,
    })
}
