//! The `Binding` object, which names the node of a pod.

use husk_api::json::text;
use husk_api::{ErrorKind, FieldError};
use k8s_openapi::api::core::v1::Binding;
use serde_json::Value;

use crate::resource::{NodeInfo, Resource, Strategy};
use crate::resources::typed;

/// The payload of the binding subresource. It is not a served resource, and is never stored.
pub(crate) static BINDINGS: Resource = Resource {
    plural: "pods/binding",
    verbs: &[],
    strategy: Strategy { read: typed::read::<Binding>, validate, ..typed::READ_ONLY },
    ..typed::resource::<Binding>("binding")
};

fn validate(binding: &Value, _: &NodeInfo) -> Vec<FieldError> {
    let mut errors = Vec::new();
    if !matches!(text(&binding["target"]["kind"]), "" | "Node") {
        let detail = "supported values: \"Node\", \"<empty>\"".into();
        errors.push(FieldError { field: "target.kind".into(), kind: ErrorKind::NotSupported, detail });
    }

    if text(&binding["target"]["name"]).is_empty() {
        errors.push(FieldError { field: "target.name".into(), kind: ErrorKind::Required, detail: String::new() });
    }
    errors
}
