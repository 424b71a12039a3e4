//! Warnings about hidden files: the manifests and the files of an image that a bundle leaves out.

use std::path::{Path, PathBuf};

use husk_api::Problem;
use husk_images::Omitted;

use super::file_problem;

/// Maximum number of files that a warning names.
const MAX_NAMED: usize = 5;

/// Returns whether the last component of a path starts with a dot.
pub(crate) fn is_hidden(path: &Path) -> bool {
    path.file_name().is_some_and(|name| name.as_encoded_bytes().starts_with(b"."))
}

/// Returns the warning about a hidden manifest in a directory that is packed.
pub(crate) fn omitted_file(path: &Path) -> Problem {
    file_problem(path, "is not packed, because it is hidden: rename it, or name this file to use it".into())
}

/// Returns the warning about a hidden subdirectory with these manifests, if there are any.
pub(super) fn omitted_directory(path: &Path, manifests: &[PathBuf]) -> Option<Problem> {
    let names = list(path, manifests)?;
    let message = format!("is hidden, so its manifests are not packed ({names}): name this directory to use them");
    Some(file_problem(path, message))
}

/// Returns a warning if an image is a directory with hidden files, such as `.git` or `.env`.
pub(crate) fn omitted_from_image(image: &Path) -> Option<Problem> {
    // The builder has reported a directory that cannot be packed.
    let message = Omitted::screen(image).ok()?.warning()?;

    // A manifest's directory and its image path may each start with `./`.
    Some(file_problem(&PathBuf::from_iter(image.components()), message))
}

/// Lists the first of the paths, relative to `directory`. Returns `None` if there are none.
fn list(directory: &Path, paths: &[PathBuf]) -> Option<String> {
    let relative = |path: &PathBuf| path.strip_prefix(directory).unwrap_or(path).display().to_string();
    let names = Vec::from_iter(paths.iter().take(MAX_NAMED).map(relative)).join(", ");

    match paths.len() {
        0 => None,
        1..=MAX_NAMED => Some(names),
        count => Some(format!("{names} and {} more", count - MAX_NAMED)),
    }
}
