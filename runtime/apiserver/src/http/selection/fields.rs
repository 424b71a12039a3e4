//! The field labels of field selectors. Most are the path of a string, and are listed in [`Resource::selectable`].

use std::borrow::Cow;

use serde_json::Value;

use crate::resource::Resource;
use crate::status::ApiError;
use crate::storage::Object;

/// A label that is not simply the path of a string.
struct Special {
    /// Qualified name of the resource.
    resource: &'static str,
    label: &'static str,
    /// Paths of the value. The first that is set is used.
    paths: &'static [&'static str],
    /// Value for an object in which no path is set.
    unset: &'static str,
}

const fn special(
    resource: &'static str,
    label: &'static str,
    paths: &'static [&'static str],
    unset: &'static str,
) -> Special {
    Special { resource, label, paths, unset }
}

static SPECIAL: [Special; 7] = [
    special("events", "source", &["source.component", "reportingComponent"], ""),
    special("jobs.batch", "status.successful", &["status.succeeded"], "0"),
    special("nodes", "spec.unschedulable", &["spec.unschedulable"], "false"),
    special("pods", "spec.host", &["spec.nodeName"], ""),
    special("pods", "spec.hostNetwork", &["spec.hostNetwork"], "false"),
    special("replicasets.apps", "status.replicas", &["status.replicas"], "0"),
    special("replicationcontrollers", "status.replicas", &["status.replicas"], "0"),
];

/// A field label that a resource supports.
pub(super) struct FieldLabel {
    pub(super) name: String,
    special: Option<&'static Special>,
}

impl FieldLabel {
    /// Looks up a label. Fails with upstream's message if the resource does not support it.
    pub(super) fn new(resource: &Resource, name: &str) -> Result<Self, ApiError> {
        let qualified = resource.qualified();
        let specials = || SPECIAL.iter().filter(|special| special.resource == qualified);
        let special = specials().find(|special| special.label == name);
        let has_own_labels = !resource.selectable.is_empty() || specials().next().is_some();
        // Upstream's default accepts the namespace even for a cluster-scoped resource.
        if special.is_some() || resource.can_select(name) || (name == "metadata.namespace" && !has_own_labels) {
            Ok(Self { name: name.into(), special })
        } else if has_own_labels {
            Err(ApiError::bad_request(format!("field label not supported: {name}")))
        } else {
            let only = r#"only "metadata.name", "metadata.namespace""#;
            Err(ApiError::bad_request(format!("{name:?} is not a known field selector: {only}")))
        }
    }

    /// Returns the label's value in an object.
    pub(super) fn value<'a>(&self, object: &'a Object) -> Cow<'a, str> {
        let Some(special) = self.special else { return text_at(object, &self.name).unwrap_or_default() };
        special.paths.iter().find_map(|path| text_at(object, path)).unwrap_or(Cow::Borrowed(special.unset))
    }
}

/// Returns the value at a dotted path as text, or `None` if it is absent or empty.
fn text_at<'a>(object: &'a Object, path: &str) -> Option<Cow<'a, str>> {
    let mut parts = path.split('.');
    let top = object.field(parts.next()?);
    let found = parts.fold(top, |json, part| json.get(part));
    if let Some(text) = found.as_str() {
        return (!text.is_empty()).then_some(Cow::Borrowed(text));
    }

    match found.to_value() {
        value @ (Value::Bool(_) | Value::Number(_)) => Some(Cow::Owned(value.to_string())),
        _ => None,
    }
}
