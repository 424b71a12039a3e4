//! The served resources as manifests use them: validation without a store, and server-side apply in this process.

use husk_api::Gates;
use husk_api::manifest::{Catalog, Review, ServedKind};
use serde_json::{Value, json};

use crate::metadata::set_identity;
use crate::registry::{ObjectRef, Patch, Registry, Stored, WriteOptions, Written};
use crate::resource::{NodeInfo, Resource};
use crate::resources::RESOURCES;
use crate::status::ApiError;
use crate::types::{Stage, Type, canonicalize};

/// The catalog of the kinds that a manifest may contain.
#[derive(Clone, Copy, Debug)]
pub struct ManifestKinds;

impl ManifestKinds {
    /// Returns the resources whose objects can be applied and deleted. Events are excluded, because they expire.
    pub fn resources() -> impl Iterator<Item = &'static Resource> {
        let is_writable =
            |resource: &Resource| ["create", "patch", "delete"].iter().all(|verb| resource.verbs.contains(verb));
        RESOURCES.iter().copied().filter(move |resource| is_writable(resource) && resource.kind != "Event")
    }

    /// Returns the resource of an object.
    pub fn resource_of(object: &Value) -> Option<&'static Resource> {
        Self::resources()
            .find(|resource| object["kind"] == resource.kind && object["apiVersion"] == resource.api_version())
    }
}

impl Catalog for ManifestKinds {
    fn kinds(&self) -> Vec<ServedKind> {
        let kind = |resource: &Resource| ServedKind {
            api_version: resource.api_version(),
            kind: resource.kind,
            is_namespaced: resource.namespaced,
        };
        Self::resources().map(kind).collect()
    }

    /// Runs the steps of a create, except for admission.
    fn review(&self, object: &Value, gates: &Gates) -> Review {
        let mut review = Review::default();
        let Some(Resource { strategy, .. }) = Self::resource_of(object) else { return review };
        let decoded = match (strategy.read)(object) {
            Ok(decoded) => decoded,
            Err(message) => {
                review.malformed.push(split_path(&message));
                return review;
            }
        };
        review.malformed = decoded.unknown.into_iter().map(|path| (path, "unknown field; remove it".into())).collect();
        let (mut object, node) = (decoded.object, NodeInfo { gates: *gates, ..NodeInfo::default() });
        if !object["metadata"].is_object() {
            object["metadata"] = json!({});
        }
        set_identity(&mut object);
        let disabled = (strategy.drop_disabled)(None, &mut object, &node);
        review.warnings = decoded.remarks.iter().chain(&disabled).map(|text| split_path(text)).collect();
        (strategy.prepare_create)(&mut object);
        (strategy.default)(&mut object);
        if let Some(resource) = Self::resource_of(&object) {
            canonicalize(Type::from_resource(resource), &mut object, Stage::Stored);
        }
        review.errors = decoded.refused;
        review.errors.extend((strategy.validate)(&object, &node));
        review
    }
}

/// Splits a message of the form `path: text`. The path is empty if the message has none.
fn split_path(message: &str) -> (String, String) {
    let (path, text) = message.split_once(": ").filter(|(path, _)| !path.contains(' ')).unwrap_or(("", message));
    (path.into(), text.into())
}

impl Registry {
    /// Creates or updates an object by a server-side apply. `options` must name a field manager.
    pub async fn server_side_apply(
        &self,
        target: ObjectRef<'_>,
        object: Value,
        options: &WriteOptions,
    ) -> Result<Written, ApiError> {
        let patch = Patch::Apply { object, duplicates: Vec::new() };
        crate::registry::update::patch(self, target, &patch, options).await.map(Stored::decode)
    }
}
