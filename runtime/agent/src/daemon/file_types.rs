//! Frees the fixed names in the data directory that have the wrong file type.
//!
//! After the loss of inodes, `e2fsck` can leave a name on an unrelated file or directory. Once the name is free, the
//! repairs for a missing file apply.

use std::fs::{self, File, Metadata};
use std::io;
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _};
use std::path::Path;

use husk_util::data_dir::{ENTRIES, Kind};

/// Renames the entries of the wrong type, also those of microcontrollers. Deletes nothing, and leaves symlinks alone.
pub(super) fn repair(data_dir: &Path) {
    let boards = fs::read_dir(data_dir.join("boards")).into_iter().flatten().map_while(Result::ok);
    for dir in boards.map(|board| board.path()).chain([data_dir.to_owned()]) {
        repair_entries(&dir);
    }
}

fn repair_entries(dir: &Path) {
    for entry in ENTRIES {
        let path = dir.join(entry.path);
        if let Some(found) = fs::symlink_metadata(&path).ok().filter(|found| is_wrong(entry.kind, found))
            && let Err(error) = set_aside(&path, &found)
        {
            tracing::warn!("{}: cannot repair its file type: {error}; check the disk", path.display());
        }
    }
}

fn is_wrong(expected: Kind, found: &Metadata) -> bool {
    match expected {
        Kind::File => found.is_dir(),
        Kind::Directory => found.is_file(),
        // An empty file is left, unless it has a second name.
        Kind::OptionalDirectory => found.is_file() && (found.len() > 0 || found.nlink() > 1),
        Kind::Other => false,
    }
}

fn set_aside(path: &Path, found: &Metadata) -> io::Result<()> {
    // An earlier entry still has its inode, so the number makes the name unique.
    let aside = path.with_added_extension(format!("misplaced-{}", found.ino()));
    fs::rename(path, &aside)?;
    tracing::warn!("{}: it had the wrong file type, and is kept as {}", path.display(), aside.display());

    // A spare replaces an empty file, but a missing one may count as revoked.
    let name = path.file_name().unwrap_or_default().display();
    if path.with_file_name(format!(".{name}.spare")).is_file() {
        File::options().write(true).create_new(true).mode(0o600).open(path)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use husk_util::spare;
    use husk_util::spare::Removal;

    use super::*;

    #[test]
    fn wrong_types_are_set_aside_and_spares_apply() {
        let dir = tempfile::tempdir().expect("a directory");
        let path = |name: &str| dir.path().join(name);
        let protect = || spare::protect(&path("authority.pem"), Removal::IsIntended, |text| text == "key");
        fs::write(path("authority.pem"), "key").expect("written");
        protect();
        fs::remove_file(path("authority.pem")).expect("removed");

        for name in ["authority.pem", "state.redb", "pods"] {
            fs::create_dir(path(name)).expect("created");
        }
        for name in ["state.redb/data", "containers", "state.key"] {
            fs::write(path(name), "kept").expect("written");
        }
        let aside = |name: &str| path(&format!("{name}.misplaced-{}", path(name).metadata().expect(name).ino()));
        let kept = [aside("state.redb").join("data"), aside("containers"), path("state.key")];

        repair(dir.path());
        protect();
        assert!(!path("state.redb").exists() && !path("containers").exists() && path("pods").is_dir());
        assert_eq!(kept.map(|file| fs::read_to_string(file).expect("readable")), ["kept"; 3]);
        assert_eq!(fs::read_to_string(path("authority.pem")).expect("restored"), "key");
    }
}
