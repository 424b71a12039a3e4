//! Reads the sample manifests in the repository's `tests/manifests`.

use std::fs;

const DIRECTORY: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/manifests");

/// Returns the file names of all manifests.
pub(crate) fn names() -> Vec<String> {
    let entries = fs::read_dir(DIRECTORY).expect("the manifests are part of the repository");
    let names: Vec<String> = entries
        .map(|entry| entry.expect("readable"))
        .filter(|entry| entry.path().is_file())
        .map(|entry| entry.file_name().into_string().expect("a UTF-8 name"))
        .collect();

    assert_eq!(names.len(), 25);
    names
}

/// Returns the text of the manifest with this file name.
pub(crate) fn text(name: &str) -> String {
    fs::read_to_string(format!("{DIRECTORY}/{name}")).expect(name)
}
