//! Definition of the `namespaces` resource for the generic request handlers.

use husk_api::{ErrorKind, FieldError, view};
use k8s_openapi::api::core::v1::Namespace;
use serde_json::{Value, json};

use super::network::items;
use super::typed::{self, age};
use crate::resource::{Column, Endpoint, NodeInfo, Removal, Resource, Strategy, Subresource};

/// Label with the namespace's name. It is set on every namespace, so that selectors can match by name.
const NAME_LABEL: &str = "kubernetes.io/metadata.name";
/// The entry of `spec.finalizers` that the controller removes when the namespace is empty.
pub(crate) const CONTENT_FINALIZER: &str = "kubernetes";
/// Namespaces.
pub static NAMESPACES: Resource = Resource {
    short_names: &["ns"],
    verbs: &["create", "delete", "get", "list", "patch", "update", "watch"],
    subresources: &[
        Subresource { name: "finalize", endpoint: Endpoint::Finalize, kind: None, verbs: &["update"] },
        Subresource::STATUS,
    ],
    strategy: Strategy {
        read: typed::read::<Namespace>,
        default: |namespace| {
            if let Some(name) = namespace["metadata"]["name"].as_str().map(str::to_owned) {
                namespace["metadata"]["labels"][NAME_LABEL] = name.into();
            }
            if view::Namespace::new(namespace).status().phase().is_empty() {
                namespace["status"]["phase"] = "Active".into();
            }
        },
        prepare_create: |namespace| {
            let mut finalizers = items(&namespace["spec"]["finalizers"]).to_vec();
            if !finalizers.iter().any(|finalizer| finalizer == CONTENT_FINALIZER) {
                finalizers.push(CONTENT_FINALIZER.into());
            }
            namespace["spec"] = json!({"finalizers": finalizers});
            namespace["status"] = json!({"phase": "Active"});
        },
        prepare_update: |old, new, endpoint| {
            new["spec"] = match items(&new["spec"]["finalizers"]) {
                _ if endpoint != Endpoint::Finalize => old["spec"].clone(),
                [] => json!({}),
                finalizers => json!({"finalizers": finalizers}),
            };
            typed::keep_status(old, new, endpoint)
        },

        validate: typed::validate::<Namespace>,
        validate_update,
        removal: Removal::WithContents,
        ..typed::READ_ONLY
    },
    columns: &[
        Column::text("Name", "Name of the namespace"),
        Column::text("Status", "Active, or Terminating while its contents are being deleted"),
        Column::text("Age", "Time since creation"),
    ],
    row: |object: &Value, now| {
        let name = view::meta(object).name();
        vec![json!(name), json!(view::Namespace::new(object).status().phase()), json!(age(object, now))]
    },
    selectable: &["status.phase"],
    ..typed::resource::<Namespace>("namespace")
};

fn validate_update(old: &Value, new: &Value, endpoint: Endpoint, node: &NodeInfo) -> Vec<FieldError> {
    let mut errors = typed::validate_update::<Namespace>(old, new, endpoint, node);
    let (phase, negation) = if view::meta(new).is_terminating() { ("Terminating", "not ") } else { ("Active", "") };
    if endpoint == Endpoint::Status && view::Namespace::new(new).status().phase() != phase {
        let detail = format!("may only be '{phase}' if `deletionTimestamp` is {negation}empty");
        errors.push(FieldError { field: "status.phase".into(), kind: ErrorKind::Invalid, detail });
    }
    errors
}
