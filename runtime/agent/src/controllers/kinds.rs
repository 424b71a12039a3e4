//! The resources that the manager observes, and their kinds.

use std::sync::LazyLock;

use husk_apiserver::{Objects, PODS, RESOURCES, Resource, is_alias};
use husk_controllers::{Kind, ServedKind};

/// The resources that can be watched, with their `apiVersion`. As upstream, events have no owners and own nothing.
static WATCHED: LazyLock<Vec<(&Resource, String)>> = LazyLock::new(|| {
    let is_watched = |resource: &&Resource| resource.verbs.contains(&"watch") && !is_alias(resource);
    let others = RESOURCES.iter().copied().filter(is_watched).filter(|it| !matches!(it.kind, "Event" | "Pod"));
    // Pods are listed last, because the manager keeps less of a pod if it knows that its Job is finished.
    others.chain([&PODS]).map(|resource| (resource, resource.api_version())).collect()
});

/// Returns the watched resources with their kinds.
pub(super) fn watched() -> impl DoubleEndedIterator<Item = (&'static Resource, Kind)> {
    WATCHED.iter().map(|(resource, api_version)| (*resource, Kind { api_version, name: resource.kind }))
}

/// Returns the resource of a kind, if it is watched.
pub(super) fn resource(kind: Kind) -> Option<&'static Resource> {
    watched().rfind(|(_, watched)| *watched == kind).map(|(resource, _)| resource)
}

/// Returns the kind of a resource, if it is watched.
pub(super) fn kind(resource: &Resource) -> Option<Kind> {
    watched().rfind(|(watched, _)| std::ptr::eq(*watched, resource)).map(|(_, kind)| kind)
}

/// Returns the watched kinds. A kind is durable if it is kept in the store, like pods, and not only in memory.
pub(super) fn served(objects: &Objects) -> Vec<ServedKind> {
    let served = |(resource, kind): (&Resource, Kind)| ServedKind {
        kind,
        is_namespaced: resource.namespaced,
        is_durable: std::ptr::addr_eq(objects.storage(&resource.qualified()), objects.storage(PODS.plural)),
    };
    watched().map(served).collect()
}
