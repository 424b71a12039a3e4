//! The ConfigMaps and Secrets without which a sandbox or a container cannot start.

use k8s_openapi::api::core::v1::{Container, Pod};

use super::{References, stored_name};

/// Returns the revision of each object that a container's variables require or, without a container, the pod's volumes.
/// A missing object has none. Reads no data.
pub(crate) fn revisions(pod: &Pod, container: Option<&Container>, references: &dyn References) -> Vec<Option<u64>> {
    let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
    let mut revisions = Vec::new();
    let mut add = |resource: &str, reference: Option<(&String, Option<bool>)>| {
        if let Some((name, None | Some(false))) = reference {
            revisions.push(references.revision(resource, namespace, &stored_name(pod, references, resource, name)));
        }
    };

    if let Some(container) = container {
        for source in container.env_from.iter().flatten() {
            add("configmaps", source.config_map_ref.as_ref().map(|it| (&it.name, it.optional)));
            add("secrets", source.secret_ref.as_ref().map(|it| (&it.name, it.optional)));
        }
        for source in container.env.iter().flatten().filter_map(|variable| variable.value_from.as_ref()) {
            add("configmaps", source.config_map_key_ref.as_ref().map(|it| (&it.name, it.optional)));
            add("secrets", source.secret_key_ref.as_ref().map(|it| (&it.name, it.optional)));
        }
        return revisions;
    }

    for volume in pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten()) {
        add("configmaps", volume.config_map.as_ref().map(|it| (&it.name, it.optional)));
        add("secrets", volume.secret.as_ref().and_then(|it| Some((it.secret_name.as_ref()?, it.optional))));
        for source in volume.projected.iter().flat_map(|projected| projected.sources.iter().flatten()) {
            add("configmaps", source.config_map.as_ref().map(|it| (&it.name, it.optional)));
            add("secrets", source.secret.as_ref().map(|it| (&it.name, it.optional)));
        }
    }
    revisions
}
