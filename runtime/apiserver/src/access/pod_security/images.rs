//! Image names that can refer to any file on the node. Upstream has no such names, and so no such rule.

use husk_api::modules::{MODULES_ANNOTATION, split_stored_name};
use husk_api::view;
use husk_api::view::{Container, Pod};
use serde_json::Value;

use super::rule::Violation;
use super::subject::{Subject, counted};

/// Forbids the names that the node would open as paths.
pub(super) fn image_paths(pod: &Subject<'_>) -> Option<Violation> {
    // This must cover every name that `ImageTable::is_path` in `husk-images` accepts.
    let is_path = |name: &str| {
        let names_module = [".wasm", ".wat"].iter().any(|suffix| name.ends_with(suffix));
        name.starts_with(['.', '/']) || name.contains("..") || names_module
    };

    let of_containers = pod.spec().all_containers().map(Container::image);
    let of_volumes = pod.spec().volumes().map(|volume| volume.image().reference());
    let names = of_containers.filter(|name| split_stored_name(name).is_none()).chain(of_volumes);
    let paths: Vec<String> = names.filter(|name| is_path(name)).map(str::to_owned).collect();
    (!paths.is_empty()).then(|| ("image paths", counted("image", &paths)))
}

/// Returns the pod or template with the digest of its upload after each path, or `None` if it records no uploads.
///
/// The images of `old` stay as they are, because a new name would restart the container.
pub(super) fn with_stored_names(pod: &Value, old: Option<&Value>) -> Option<Value> {
    let digests: Value =
        serde_json::from_slice(view::meta(pod).annotations().get(MODULES_ANNOTATION)?.as_bytes()).ok()?;
    let running = old.map(images).unwrap_or_default();

    let mut pod = pod.clone();
    for list in ["/spec/initContainers", "/spec/containers", "/spec/ephemeralContainers"] {
        for container in pod.pointer_mut(list).and_then(Value::as_array_mut).into_iter().flatten() {
            let path = container["image"].as_str().filter(|path| !running.contains(path));
            let name = path.and_then(|path| Some(format!("{path}@{}", digests[path].as_str()?)));
            if let Some(name) = name.filter(|name| split_stored_name(name).is_some()) {
                container["image"] = name.into();
            }
        }
    }
    Some(pod)
}

/// Returns the image of each container of a pod.
pub(super) fn images(pod: &Value) -> Vec<&str> {
    Pod::new(pod).spec().all_containers().map(Container::image).collect()
}
