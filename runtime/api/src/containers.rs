//! Iterators over the containers of a pod.

use k8s_openapi::api::core::v1::{Container, PodSpec};

/// Returns a pod's init containers, then its app containers. Ephemeral containers have a different type and are not
/// included.
pub fn containers(spec: Option<&PodSpec>) -> impl Iterator<Item = &Container> {
    let init = spec.into_iter().flat_map(|spec| spec.init_containers.iter().flatten());
    init.chain(spec.into_iter().flat_map(|spec| &spec.containers))
}

/// Returns the names of all of a pod's containers.
pub fn container_names(spec: Option<&PodSpec>) -> impl Iterator<Item = &str> {
    let ephemeral = spec.into_iter().flat_map(|spec| spec.ephemeral_containers.iter().flatten());
    containers(spec).map(|container| container.name.as_str()).chain(ephemeral.map(|container| container.name.as_str()))
}
