//! Finds the projected files that a pod requires and that a node cannot provide.
//!
//! Only a new or changed definition is refused for them. One that a node has stored keeps running without the files.

use serde_json::Value;

use crate::json::{items, text};
use crate::schema::{NO_CERTIFICATE, NO_TRUST_BUNDLE};
use crate::typed_object::template_path;
use crate::{ErrorKind, FieldError};

/// The reason why a static pod may not project a token.
pub const NO_TOKEN: &str = "a static pod gets no token; use a Deployment or `husk apply`";

/// Start of the name of the volume that admission adds to every pod, and that a saved manifest therefore has.
const AUTOMOUNTED: &str = "kube-api-access-";

/// Returns an error for each required trust bundle and each certificate of a Pod or of a workload's template.
///
/// The object must still have the fields of disabled features.
pub fn for_object(object: &Value) -> Vec<FieldError> {
    let mut errors = Vec::new();
    visit_sources(object, &mut |path, _, source| {
        let bundle = &source["clusterTrustBundle"];
        if bundle.is_object() && bundle["optional"] != true {
            errors.push(error(format!("{path}.clusterTrustBundle"), NO_TRUST_BUNDLE));
        }
        if source["podCertificate"].is_object() {
            errors.push(error(format!("{path}.podCertificate"), NO_CERTIFICATE));
        }
    });
    errors
}

/// Returns an error for each token that a Pod requests, which it does not get as a static pod.
pub fn for_static_pod(pod: &Value) -> Vec<FieldError> {
    let mut errors = Vec::new();
    visit_sources(pod, &mut |path, volume, source| {
        if pod["kind"] == "Pod" && source["serviceAccountToken"].is_object() && !volume.starts_with(AUTOMOUNTED) {
            errors.push(error(format!("{path}.serviceAccountToken"), NO_TOKEN));
        }
    });
    errors
}

/// Calls `visit` with the field path, the volume's name and the value of each projected source.
fn visit_sources(object: &Value, visit: &mut dyn FnMut(&str, &str, &Value)) {
    let path = match (text(&object["kind"]), template_path(text(&object["kind"]))) {
        (_, Some(template)) => format!("{template}.spec.volumes"),
        ("Pod", None) => "spec.volumes".into(),
        _ => return,
    };

    let volumes = path.split('.').fold(object, |value, field| &value[field]);
    for (volume_index, volume) in items(volumes).iter().enumerate() {
        for (index, source) in items(&volume["projected"]["sources"]).iter().enumerate() {
            visit(&format!("{path}[{volume_index}].projected.sources[{index}]"), text(&volume["name"]), source);
        }
    }
}

fn error(field: String, detail: &str) -> FieldError {
    FieldError { field, kind: ErrorKind::Forbidden, detail: detail.into() }
}
