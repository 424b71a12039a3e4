//! Makes image paths in a manifest absolute, because the agent runs in a different working directory.

use std::path::Path;

use husk_api::manifest::Entry;
use husk_api::{Problem, Written};
use husk_images::ImageTable;

/// Resolves relative image paths against the manifest's directory. Returns a problem for each path that does not exist.
pub(crate) fn make_absolute(written: &mut Written, manifest: &Path, file: &str) -> Vec<Problem> {
    let dir = manifest.parent().unwrap_or(Path::new(""));
    let mut missing = Vec::new();
    Entry::visit_images(&mut written.json, &mut |field, image| {
        missing.extend(absolute(image, dir).map(|missing_path| (field, missing_path)));
    });
    let problem = |(field, missing_path): (String, String)| {
        let message = format!("{missing_path} does not exist: image paths are relative to the manifest's directory");
        written.problem(file, &field, message)
    };
    missing.into_iter().map(problem).collect()
}

/// Makes a relative image path absolute in place. Returns the path if it does not exist.
fn absolute(image: &mut String, dir: &Path) -> Option<String> {
    let name = Some(image.as_str()).filter(|name| ImageTable::is_path(name) && !Path::new(name).is_absolute())?;
    let path = dir.join(name);
    match path.canonicalize() {
        Ok(path) => {
            *image = path.display().to_string();
            None
        }
        Err(_) => Some(path.display().to_string()),
    }
}
