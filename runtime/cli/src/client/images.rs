//! Makes image paths in a manifest absolute, because the agent runs in a different working directory.

use std::path::Path;

use husk_api::{Problem, Written};
use husk_images::ImageTable;
use serde_json::Value;

/// The container lists of a pod spec.
const CONTAINERS: [&str; 3] = ["initContainers", "containers", "ephemeralContainers"];
/// JSON pointers to the pod specs that an object may contain.
const PODS: [&str; 2] = ["/spec", "/spec/template/spec"];

/// Resolves relative image paths against the manifest's directory. Returns a problem for each path that does not exist.
pub(crate) fn make_absolute(written: &mut Written, manifest: &Path, file: &str) -> Vec<Problem> {
    let dir = manifest.parent().unwrap_or(Path::new(""));
    let mut missing = Vec::new();
    for pointer in PODS {
        let path = pointer[1..].replace('/', ".");
        let Some(spec) = written.json.pointer_mut(pointer) else { continue };
        for list in CONTAINERS {
            for (index, container) in items(spec, list).enumerate() {
                if let Some(missing_path) = container.get_mut("image").and_then(|image| absolute(image, dir)) {
                    missing.push((format!("{path}.{list}[{index}].image"), missing_path));
                }
            }
        }
        for (index, volume) in items(spec, "volumes").enumerate() {
            if let Some(missing_path) = volume.pointer_mut("/image/reference").and_then(|image| absolute(image, dir)) {
                missing.push((format!("{path}.volumes[{index}].image.reference"), missing_path));
            }
        }
    }
    let problem = |(field, missing_path): (String, String)| {
        let message = format!("{missing_path} does not exist: image paths are relative to the manifest's directory");
        written.problem(file, &field, message)
    };
    missing.into_iter().map(problem).collect()
}

/// Makes a relative image path absolute in place. Returns the path if it does not exist.
fn absolute(image: &mut Value, dir: &Path) -> Option<String> {
    let name = image.as_str().filter(|name| ImageTable::is_path(name) && !Path::new(name).is_absolute())?;
    let path = dir.join(name);
    match path.canonicalize() {
        Ok(path) => {
            *image = path.display().to_string().into();
            None
        }
        Err(_) => Some(path.display().to_string()),
    }
}

/// Returns the items of an optional list.
fn items<'a>(object: &'a mut Value, list: &str) -> impl Iterator<Item = &'a mut Value> {
    object.get_mut(list).and_then(Value::as_array_mut).into_iter().flatten()
}
