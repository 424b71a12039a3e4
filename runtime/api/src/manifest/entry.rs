//! One object of a manifest.

use serde_json::Value as Json;
use sha2::{Digest as _, Sha256};

use crate::k8s::Pod;
use crate::typed_object::template_path;
use crate::{Document, Object, Written};

/// Maximum number of characters of `generateName` that a generated name keeps, as upstream.
const MAX_PREFIX: usize = 58;

/// An object of a served kind.
#[derive(Clone, Debug)]
pub struct Entry {
    /// The object and its position. The JSON lacks the fields that a server sets, such as `status` and `metadata.uid`.
    pub written: Written,
    /// The object's kind.
    pub kind: &'static str,
    /// The object's namespace, which is `default` if it has none. Empty for a cluster-scoped kind.
    pub namespace: String,
    /// The object's name. With `generateName`, it is derived from the content and is the same on every reading.
    pub name: String,
    /// The pod itself, or a pod made from the object's template. It has no defaults.
    pub pod: Option<Pod>,
    pub(crate) document: Option<Document>,
}

impl Entry {
    /// Returns the typed object if its kind is a variant of [`Object`].
    pub fn object(&self) -> Option<&Object> {
        self.document.as_ref().map(|document| &document.object)
    }

    /// Returns whether the object has a `generateName` in place of a name.
    pub fn has_generated_name(&self) -> bool {
        let is_set = |field: &str| self.written.json["metadata"][field].as_str().is_some_and(|text| !text.is_empty());
        !is_set("name") && is_set("generateName")
    }

    /// Returns the object with its name and namespace set.
    pub fn named_json(&self) -> Json {
        let mut json = self.written.json.clone();
        if let Some(metadata) = json.get_mut("metadata").and_then(Json::as_object_mut) {
            for (field, value) in [("name", &self.name), ("namespace", &self.namespace)] {
                if !value.is_empty() && metadata.get(field).is_none_or(|known| known.is_null() || known == "") {
                    metadata.insert(field.into(), value.as_str().into());
                }
            }
        }
        json
    }

    /// Returns the images of the object's pod or pod template, each with its field path.
    pub fn images(&self) -> Vec<(String, String)> {
        let mut images = Vec::new();
        let mut json = self.written.json.clone();
        Self::visit_images(&mut json, &mut |path, image| images.push((path, image.clone())));
        images
    }

    /// Calls `visit` with the field path and the value of each image in a pod or in an object's pod template.
    pub fn visit_images(object: &mut Json, visit: &mut dyn FnMut(String, &mut String)) {
        let kind = object["kind"].as_str().unwrap_or_default();
        let path = match template_path(kind) {
            Some(template) => format!("{template}.spec"),
            None if kind == "Pod" => "spec".to_owned(),
            None => return,
        };
        let Some(spec) = object.pointer_mut(&pointer(&path)) else { return };
        let lists = ["initContainers", "containers", "ephemeralContainers"].map(|list| (list, "image"));
        for (list, field) in lists.into_iter().chain([("volumes", "image.reference")]) {
            for (index, item) in spec.get_mut(list).and_then(Json::as_array_mut).into_iter().flatten().enumerate() {
                if let Some(Json::String(image)) = item.pointer_mut(&pointer(field)) {
                    visit(format!("{path}.{list}[{index}].{field}"), image);
                }
            }
        }
    }
}

/// Converts a field path without indices to a JSON pointer.
pub(super) fn pointer(path: &str) -> String {
    format!("/{}", path.replace('.', "/"))
}

/// Returns the object's `generateName` followed by five characters that depend on its content and on `attempt`.
pub(super) fn generated_name(object: &Json, attempt: u64) -> String {
    let prefix = object["metadata"]["generateName"].as_str().unwrap_or_default();
    let digest = Sha256::new().chain_update(object.to_string()).chain_update(attempt.to_le_bytes()).finalize();
    let suffix = digest[..5].iter().map(|byte| char::from(b"bcdfghjklmnpqrstvwxz2456789"[usize::from(*byte) % 27]));
    prefix.chars().take(MAX_PREFIX).chain(suffix).collect()
}
