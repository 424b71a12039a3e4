//! Checks the modules that a manifest names.

use std::collections::HashMap;
use std::path::Path;

use husk_api::Problem;
use husk_api::manifest::{Manifest, template_path};
use husk_engine::{Image, check_support};
use husk_images::ImageTable;

/// Returns an error for each container whose module needs a feature or an import that Husk lacks, or is a library.
///
/// Without `images`, only paths are resolved. An image that cannot be opened here is skipped, because it may exist only
/// on the device.
pub(crate) fn unsupported(manifest: &Manifest, path: &Path, images: Option<&ImageTable>) -> Vec<Problem> {
    let (base, file) = (path.parent().unwrap_or(Path::new(".")), path.display().to_string());
    let resolve = |image: &str| match images {
        Some(images) => images.resolve(image, base).ok(),
        None => ImageTable::is_path(image).then(|| base.join(image)),
    };
    let mut messages: HashMap<&str, Option<String>> = HashMap::new();
    let mut problems = Vec::new();
    for entry in &manifest.entries {
        let Some(spec) = entry.pod.as_ref().and_then(|pod| pod.spec.as_ref()) else { continue };
        let prefix = template_path(entry.kind).map_or("spec".into(), |template| format!("{template}.spec"));
        let init_containers = spec.init_containers.as_deref().unwrap_or_default();
        for (list, containers) in [("initContainers", init_containers), ("containers", &spec.containers)] {
            for (index, container) in containers.iter().enumerate() {
                let Some(image) = container.image.as_deref() else { continue };
                if let Some(message) = messages.entry(image).or_insert_with(|| check(&resolve(image)?)) {
                    let field = format!("{prefix}.{list}[{index}].image");
                    problems.push(entry.written.problem(&file, &field, message.clone()));
                }
            }
        }
    }
    problems
}

fn check(image: &Path) -> Option<String> {
    let error = check_support(&Image::open(image).ok()?).err()?;
    error.is_unsupported().then(|| error.to_string())
}
