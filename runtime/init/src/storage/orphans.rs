//! Returns the encrypted data of a verified system from `lost+found`.
//!
//! Anyone who has the card can forge a label. Labels therefore select only among fixed names, which grants no more than
//! exchanging the inodes of existing entries does.

use std::fs;
use std::path::Path;

use husk_util::data_dir::{ENTRIES, Label};
use husk_util::lost_found;

/// The board's own entries of the encrypted directory that can return. The last is the agent's data directory.
const KNOWN: [&str; 6] = ["board.yaml", "hostname", "credentials", "pods", "volumes", "husk"];

/// The start of the paths of claims and of the files that record their owners.
const CLAIMS: &str = "husk/volumes/pvc-";

/// Moves the known paths and the claims back into the unlocked directory `vault`.
pub(super) fn restore_all(lost_found: &Path, vault: &Path) {
    let restore = |name: &str| restore(lost_found, name, &vault.join(name));
    KNOWN.into_iter().for_each(restore);

    for entry in ENTRIES.iter().filter(|entry| entry.label == Label::Trusted) {
        restore(&format!("husk/{}", entry.path));
        if entry.spare.is_some() {
            restore(&format!("husk/.{}.spare", entry.path));
        }
    }

    for entry in fs::read_dir(lost_found).into_iter().flatten().map_while(Result::ok) {
        let label = lost_found::label_of(&entry.path()).unwrap_or_default();
        let name = label.to_str().unwrap_or_default();
        if name.strip_prefix(CLAIMS).is_some_and(|uid| !uid.contains('/')) {
            restore(name);
        }
    }
}

/// Moves the entry of `lost_found` that has exactly this label to `target`, if that is missing.
pub(super) fn restore(lost_found: &Path, label: &str, target: &Path) {
    if target.try_exists().unwrap_or(true) {
        return;
    }

    let mut entries = fs::read_dir(lost_found).into_iter().flatten().map_while(Result::ok).map(|entry| entry.path());
    if let Some(found) = entries.find(|path| lost_found::label_of(path).is_some_and(|own| own == Path::new(label))) {
        // The kernel moves nothing into the directory that is not encrypted with its key.
        let _ = husk_images::files::make_dir(&target.with_file_name("")).and_then(|()| fs::rename(found, target));
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::MetadataExt as _;

    use rustix::fs::{XattrFlags, setxattr};

    use super::*;

    #[test]
    fn only_known_names_return() {
        for (label, is_known) in [
            ("husk/state.key", true),
            ("husk/.state.key.spare", true),
            ("husk/modules", false),
            ("unprovisioned/a", false),
            ("pods/a.yaml", false),
            ("husk/volumes/pvc-1", true),
            ("husk/volumes/pvc-1/a", false),
        ] {
            let [lost_found, vault] = [(); 2].map(|()| tempfile::tempdir().expect("a directory"));
            let file = lost_found.path().join("#12");
            fs::write(&file, "content").expect("written");
            let value = [&file.metadata().expect("a file").ino().to_le_bytes()[..4], label.as_bytes()].concat();
            let is_labelled = setxattr(&file, "user.husk", &value, XattrFlags::empty()).is_ok();

            restore_all(lost_found.path(), vault.path());
            assert_eq!(vault.path().join(label).exists(), is_known && is_labelled);
            assert!(is_known || fs::read_dir(vault.path()).expect("a directory").next().is_none());
        }
    }
}
