//! Iterators over the containers of a pod, and the volumes that they use.

use k8s_openapi::api::core::v1::{Container, EnvVar, PodSpec, VolumeMount};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

use crate::parse_settings;

/// The annotation in which a pod declares its TLS servers, and the volumes with their credentials.
pub const TLS_ANNOTATION: &str = "husk.dev/tls";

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

/// Returns the names of the volumes that nothing in a pod uses. They do not keep the pod from starting.
pub fn unused_volumes<'a>(metadata: &ObjectMeta, spec: Option<&'a PodSpec>) -> Vec<&'a str> {
    let volumes = spec.into_iter().flat_map(|spec| spec.volumes.iter().flatten());
    let mut unused = Vec::from_iter(volumes.map(|volume| volume.name.as_str()));

    let mut remove = |mounts: &Option<Vec<VolumeMount>>, env: &Option<Vec<EnvVar>>| {
        let files = env.iter().flatten().filter_map(|variable| variable.value_from.as_ref()?.file_key_ref.as_ref());
        for used in mounts.iter().flatten().map(|mount| &mount.name).chain(files.map(|file| &file.volume_name)) {
            unused.retain(|name| name != used);
        }
    };
    for container in containers(spec) {
        remove(&container.volume_mounts, &container.env);
    }

    // Ephemeral containers do not count: they never restart, so they must not hold up a later setup.
    let declared = metadata.annotations.as_ref().and_then(|all| all.get(TLS_ANNOTATION));
    if let Some(Ok(serde_json::Value::Array(servers))) = declared.map(|text| parse_settings(text)) {
        let used = Vec::from_iter(servers.iter().filter_map(|server| server.get("volume")?.as_str()));
        unused.retain(|name| !used.contains(name));
    }
    unused
}
