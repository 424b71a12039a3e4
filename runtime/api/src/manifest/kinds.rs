//! The kinds that a manifest may contain, and the treatment of all others.

use serde_json::Value as Json;

use crate::schema::all_kinds;
use crate::{FieldError, Gates, suggest};

/// The kinds with a pod template that have no schema in this crate.
const TEMPLATE_KINDS: [(&str, &str); 3] =
    [("batch/v1", "CronJob"), ("v1", "ReplicationController"), ("v1", "PodTemplate")];

/// The kinds that earlier releases skipped. An invalid or outdated object of one is still skipped, so that it does not
/// hold back the other objects of its file.
pub(super) const SKIPPABLE_KINDS: [&str; 5] =
    ["HorizontalPodAutoscaler", "Ingress", "IngressClass", "LimitRange", "ResourceQuota"];

/// The kinds that an API server stores, and their validation.
pub trait Catalog {
    /// Returns the kinds that a manifest may contain.
    fn kinds(&self) -> Vec<ServedKind>;

    /// Validates a new object of one of these kinds, without consulting any other object.
    fn review(&self, object: &Json, gates: &Gates) -> Review;
}

/// A kind that a manifest may contain.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServedKind {
    /// The `apiVersion`.
    pub api_version: String,
    /// The `kind`.
    pub kind: &'static str,
    /// Whether its objects belong to a namespace.
    pub is_namespaced: bool,
}

/// The problems that a [`Catalog`] finds in an object.
#[derive(Clone, Debug, Default)]
pub struct Review {
    /// Unknown fields and values of the wrong type, as pairs of path and message.
    pub malformed: Vec<(String, String)>,
    /// Violations of the rules of the kind.
    pub errors: Vec<FieldError>,
    /// Fields that have no effect, as pairs of path and message.
    pub warnings: Vec<(String, String)>,
}

/// The treatment of an object, by its kind.
pub(super) enum Verdict<'a> {
    Served(&'a ServedKind),
    /// The kind is not served. The text is the warning.
    Skipped(String),
    /// A served kind was probably intended. The values are the offending field and the error message.
    Mistyped(&'static str, String),
}

/// Returns the kinds of the catalog and those that this crate knows.
pub(super) fn served(catalog: Option<&dyn Catalog>) -> Vec<ServedKind> {
    let own = all_kinds().map(|known| (known.api_version, known.kind)).chain(TEMPLATE_KINDS);
    let own = own.map(|(version, kind)| ServedKind { api_version: version.into(), kind, is_namespaced: true });
    own.chain(catalog.map(Catalog::kinds).unwrap_or_default()).collect()
}

pub(super) fn classify<'a>(object: &Json, served: &'a [ServedKind]) -> Verdict<'a> {
    let [version, kind] = ["apiVersion", "kind"].map(|field| object[field].as_str().unwrap_or_default());
    if let Some(known) = served.iter().find(|known| known.kind == kind && known.api_version == version) {
        return Verdict::Served(known);
    }
    // The group of a custom resource contains a dot, and its kind may be any word, such as `Service`.
    let is_built_in =
        |known: &&ServedKind| !group(version).contains('.') || group(version) == group(&known.api_version);
    let candidates = || served.iter().filter(is_built_in);
    let (shown_version, shown_kind) = (version.escape_debug(), kind.escape_debug());
    if let Some(known) = candidates().find(|known| known.kind == kind) {
        if SKIPPABLE_KINDS.contains(&kind) {
            let name = object["metadata"]["name"].as_str().unwrap_or_default();
            let remedy = format!("write `{}`", known.api_version);
            return Verdict::Skipped(format!("{kind} {name:?} is skipped: {shown_version} is not supported; {remedy}"));
        }
        let message = format!("{kind} of {shown_version} is not supported; write `{}`", known.api_version);
        return Verdict::Mistyped("apiVersion", message);
    }
    let strict_kinds = candidates().map(|known| known.kind).filter(|known| !SKIPPABLE_KINDS.contains(known));
    if let Some(nearest) = suggest::nearest(kind, strict_kinds) {
        let message = format!("objects of kind {shown_kind} are not supported; did you mean {nearest}?");
        return Verdict::Mistyped("kind", message);
    }
    let metadata = &object["metadata"];
    let name = metadata["name"].as_str().or(metadata["generateName"].as_str());
    if name.is_none() && candidates().next().is_some() {
        // This also detects a file that ends in the middle of its kind.
        let message = format!("objects of kind {shown_kind} are not supported, and this one has no name; remove it");
        return Verdict::Mistyped("kind", message);
    }
    let name = name.map(|name| format!(" {name:?}")).unwrap_or_default();
    Verdict::Skipped(format!("{shown_kind}{name} is skipped: Husk does not serve this kind ({shown_version})"))
}

/// Returns the group of an `apiVersion`, which is empty for the core group.
fn group(api_version: &str) -> &str {
    api_version.rsplit_once('/').map_or("", |(group, _)| group)
}
