//! The conditions of a terminating namespace, which name the objects that delay its deletion.

use std::collections::BTreeMap;

use husk_api::view;
use serde_json::{Value, json};

use crate::metadata::now;
use crate::resource::Resource;
use crate::resources::items;

/// The objects that remain in a namespace.
#[derive(Default)]
pub(super) struct Remaining {
    /// The number of objects, by the name of their resource.
    resources: BTreeMap<String, usize>,
    /// The number of objects, by finalizer.
    finalizers: BTreeMap<String, usize>,
    /// The error of the last attempt to delete them.
    failure: Option<String>,
}

impl Remaining {
    pub(super) fn new(failure: Option<String>) -> Self {
        Self { failure, ..Self::default() }
    }

    pub(super) fn add(&mut self, resource: &Resource, meta: view::ObjectMeta<'_>) {
        *self.resources.entry(format!("{}.{}", resource.plural, resource.group)).or_default() += 1;
        for finalizer in meta.finalizers() {
            *self.finalizers.entry(finalizer.into()).or_default() += 1;
        }
    }

    /// Sets upstream's conditions on a namespace, and returns whether it has changed.
    pub(super) fn apply(&self, namespace: &mut Value) -> bool {
        let describe = |counts: &BTreeMap<String, usize>, start: &str, verb: &str| {
            let parts: Vec<_> =
                counts.iter().map(|(name, n)| format!("{name} {verb} {n} resource instances")).collect();
            (!parts.is_empty()).then(|| format!("{start}: {}", parts.join(", ")))
        };
        let failure =
            self.failure.as_ref().map(|error| format!("Failed to delete all resource types, 1 remaining: {error}"));
        let resources = describe(&self.resources, "Some resources are remaining", "has");
        let finalizers = describe(&self.finalizers, "Some content in the namespace has finalizers remaining", "in");

        // The type, the reason and message while it is false, and those while it is true.
        let table = [
            (
                "NamespaceDeletionDiscoveryFailure",
                ("ResourcesDiscovered", "All resources successfully discovered"),
                None,
            ),
            (
                "NamespaceDeletionGroupVersionParsingFailure",
                ("ParsedGroupVersions", "All legacy kube types successfully parsed"),
                None,
            ),
            (
                "NamespaceDeletionContentFailure",
                ("ContentDeleted", "All content successfully deleted, may be waiting on finalization"),
                failure.as_deref().map(|message| ("ContentDeletionFailed", message)),
            ),
            (
                "NamespaceContentRemaining",
                ("ContentRemoved", "All content successfully removed"),
                resources.as_deref().map(|message| ("SomeResourcesRemain", message)),
            ),
            (
                "NamespaceFinalizersRemaining",
                ("ContentHasNoFinalizers", "All content-preserving finalizers finished"),
                finalizers.as_deref().map(|message| ("SomeFinalizersRemain", message)),
            ),
        ];

        let before = items(&namespace["status"]["conditions"]);
        let mut all = before.to_vec();
        for (kind, if_false, if_true) in table {
            let status = if if_true.is_some() { "True" } else { "False" };
            let (reason, message) = if_true.unwrap_or(if_false);
            let index = all.iter().position(|condition| condition["type"] == kind);
            let unchanged = index.map(|index| &all[index]).filter(|condition| condition["status"] == status);
            let since = unchanged.map_or_else(|| now().to_string().into(), |it| it["lastTransitionTime"].clone());

            let condition = json!({"type": kind, "status": status, "reason": reason, "message": message, "lastTransitionTime": since});
            match index {
                Some(index) => all[index] = condition,
                None => all.push(condition),
            }
        }

        let has_changed = all != before;
        namespace["status"]["conditions"] = all.into();
        has_changed
    }
}
