//! Checks the modules that a manifest names.

use std::collections::HashMap;
use std::path::Path;

use husk_api::Problem;
use husk_api::manifest::{Manifest, template_path};
use husk_engine::{Image, ImageError, check_runnable, check_support};
use husk_images::{ImageTable, ResolveError};

/// The problems of the images of a manifest.
#[derive(Default)]
pub(crate) struct Findings {
    pub(crate) warnings: Vec<Problem>,
    pub(crate) errors: Vec<Problem>,
}

/// The problem of one image.
#[derive(Clone)]
pub(super) enum Finding {
    Warning(String),
    Error(String),
}

/// Checks the local images of a manifest that was read from `path`, as `husk run` does.
pub(crate) fn check(manifest: &Manifest, path: &Path) -> Findings {
    let names = ImageTable::new(Vec::new());
    for_each_image(manifest, path, &|image, base| {
        let file = base.join(image);
        let is_path = ImageTable::is_path(image);
        if !is_path {
            // `husk run` also finds a file beside the manifest by its bare name, which need not be a valid reference.
            match names.resolve(image, base) {
                Ok(resolved) if resolved == file => {}
                // Validation reports an empty name.
                Err(ResolveError::InvalidName(_)) if image.is_empty() => return None,
                Err(ResolveError::InvalidName(_)) if file.exists() => {}
                Err(ResolveError::InvalidName(cause)) => {
                    return Some(Finding::Warning(format!("{cause}; correct it, or map it to a file with --image")));
                }
                _ => return None,
            }
        }

        let error = match Image::open(&file).and_then(|opened| check_runnable(&opened).map(|()| opened)) {
            Ok(opened) => return p3_warning(image, &opened),
            Err(error) => error,
        };
        match error {
            ImageError::NotFound { .. } if image.starts_with('/') => Some(Finding::Warning(format!(
                "{image} does not exist on this machine; correct the path, unless the node has the file"
            ))),
            ImageError::NotFound { .. } => Some(Finding::Warning(format!(
                "{image} does not exist; build it, or correct the path, which is relative to the manifest"
            ))),
            // The agent may run as another user.
            error @ ImageError::Unreadable { .. } if image.starts_with('/') => {
                Some(Finding::Warning(error.to_string()))
            }
            // An unrelated directory can have the name of an image that an agent pulls.
            error if !is_path && file.is_dir() => Some(Finding::Warning(error.to_string())),
            error => Some(Finding::Error(error.to_string())),
        }
    })
}

/// Returns warnings about the local images that an agent will not run. The agent decides, because its version may differ.
pub(crate) fn for_agent(manifest: &Manifest, path: &Path) -> Vec<Problem> {
    let check = |image: &str, base: &Path| {
        let message = match Image::open(base.join(image)) {
            opened if !ImageTable::is_path(image) => {
                opened.ok().filter(|_| !image.is_empty())?;
                format!("the agent looks {image} up by name; write ./{image} for the image beside the manifest")
            }
            Err(ImageError::NotFound { .. } | ImageError::Unreadable { .. }) => return None,
            opened => opened.and_then(|opened| check_support(&opened)).err()?.to_string(),
        };
        Some(Finding::Warning(message))
    };
    for_each_image(manifest, path, &check).warnings
}

/// Returns an error for each container whose module needs a feature or an import that Husk lacks, or is a library.
///
/// An image that cannot be opened is skipped, because the bundle's builder reports it.
pub(crate) fn unsupported(manifest: &Manifest, path: &Path, images: &ImageTable) -> Findings {
    for_each_image(manifest, path, &|image, base| {
        let opened = Image::open(images.resolve(image, base).ok()?).ok()?;
        let Err(error) = check_support(&opened) else { return p3_warning(image, &opened) };
        error.is_unsupported().then(|| Finding::Error(error.to_string()))
    })
}

pub(super) fn p3_warning(name: &str, image: &Image) -> Option<Finding> {
    let message = "uses WASI 0.3; to run it on a board, build the board's image with --wasi-p3";
    image.uses_p3().then(|| Finding::Warning(format!("{name} {message}")))
}

/// Calls `check` once with each image and the manifest's directory, and reports the result for each of its containers.
pub(super) fn for_each_image(
    manifest: &Manifest,
    path: &Path,
    check: &dyn Fn(&str, &Path) -> Option<Finding>,
) -> Findings {
    let base = path.parent().unwrap_or(Path::new("."));
    let file = path.display().to_string();
    let mut checked: HashMap<&str, Option<Finding>> = HashMap::new();
    let mut findings = Findings::default();

    for entry in &manifest.entries {
        let Some(spec) = entry.pod.as_ref().and_then(|pod| pod.spec.as_ref()) else { continue };
        let prefix = template_path(entry.kind).map_or("spec".into(), |template| format!("{template}.spec"));
        let init_containers = spec.init_containers.as_deref().unwrap_or_default();
        for (list, containers) in [("initContainers", init_containers), ("containers", &spec.containers)] {
            for (index, container) in containers.iter().enumerate() {
                let Some(image) = container.image.as_deref() else { continue };
                let (problems, message) = match checked.entry(image).or_insert_with(|| check(image, base)) {
                    Some(Finding::Warning(message)) => (&mut findings.warnings, message.clone()),
                    Some(Finding::Error(message)) => (&mut findings.errors, message.clone()),
                    None => continue,
                };
                problems.push(entry.written.problem(&file, &format!("{prefix}.{list}[{index}].image"), message));
            }
        }
    }
    findings
}
