//! Decides which entries of a manifest directory are manifests, and explains why the others are not read.

use std::ffi::{OsStr, OsString};
use std::fs;
use std::path::Path;

use husk_api::Problem;
use husk_api::static_pod::problem;

/// Extensions of manifests. The temporary files and backups of editors and tools have others.
const MANIFEST_EXTENSIONS: [&str; 3] = ["yaml", "yml", "json"];
/// Extensions of the files that a manifest may name as its image.
const IMAGE_EXTENSIONS: [&str; 4] = ["wasm", "wat", "cwasm", "tar"];
/// Maximum number of ignored entries that are reported by name.
const MAX_REPORTED: usize = 20;
/// Maximum number of entries of a subdirectory that are searched for manifests.
const MAX_SEARCHED: usize = 100;

/// Returns whether a name is that of a manifest. As in the kubelet, hidden files are skipped.
pub(super) fn is_manifest(name: &OsStr) -> bool {
    name.to_str().is_some() && !is_hidden(name) && has_extension(name, &MANIFEST_EXTENSIONS)
}

/// Returns whether a manifest may name the file as its image.
pub(super) fn is_image(name: &OsStr) -> bool {
    has_extension(name, &IMAGE_EXTENSIONS)
}

/// Returns a problem for each entry of `dir` that is ignored, although a user may expect it to be read.
pub(super) fn ignored(dir: &Path, names: &[OsString]) -> Vec<Problem> {
    let mut names: Vec<_> = names.iter().filter(|name| !is_hidden(name)).collect();
    names.sort_unstable();

    let reason = |name: &OsStr| {
        let path = dir.join(name);
        match fs::metadata(&path) {
            Err(_) if is_manifest(name) && !path.try_exists().unwrap_or(true) && path.is_symlink() => {
                Some("it is a symlink whose target is missing; correct or remove it")
            }
            Err(_) => None,
            Ok(entry) if entry.is_dir() => {
                has_manifests(&path).then_some("subdirectories are not read; move its manifests up one level")
            }
            Ok(entry) if is_manifest(name) => (!entry.is_file()).then_some("it is not a regular file; replace it"),
            Ok(_) if is_image(name) => None,
            Ok(_) if name.to_str().is_none() => Some("its name is not UTF-8; rename it"),
            Ok(_) => {
                Some("its name does not end with .yaml, .yml or .json; rename it, or move it out of the directory")
            }
        }
    };

    let mut found = names.into_iter().filter_map(|name| Some((name, reason(name)?)));
    let named = found.by_ref().take(MAX_REPORTED);
    let mut problems: Vec<_> =
        named.map(|(name, why)| problem(&dir.join(name), format!("is ignored: {why}"))).collect();
    if found.next().is_some() {
        problems.push(problem(dir, "has more entries that are ignored; move them out of the directory".into()));
    }
    problems
}

/// Returns whether a directory has YAML files. JSON files do not count, because image layouts have them.
fn has_manifests(dir: &Path) -> bool {
    let mut entries = fs::read_dir(dir).into_iter().flatten().take(MAX_SEARCHED).flatten();
    entries.any(|entry| has_extension(&entry.file_name(), &["yaml", "yml"]))
}

fn is_hidden(name: &OsStr) -> bool {
    name.as_encoded_bytes().starts_with(b".")
}

fn has_extension(name: &OsStr, extensions: &[&str]) -> bool {
    Path::new(name).extension().is_some_and(|found| extensions.iter().any(|known| found.eq_ignore_ascii_case(known)))
}
