//! Writes the files of a volume atomically, so that a reader sees either all the old files or all the new ones.
//!
//! The layout is upstream's, and programs that watch for changes rely on it. The files are in a timestamped directory,
//! `..data` is a symlink to that directory, and the visible names are symlinks through `..data`. An update creates a
//! new directory and replaces `..data` with a single rename.
//!
//! ```text
//! ..2026_11_30_05_44_45.123456789/   app.yaml, certs/ca.pem
//! ..data -> ..2026_11_30_05_44_45.123456789
//! app.yaml -> ..data/app.yaml
//! certs -> ..data/certs
//! ```

use std::collections::BTreeSet;
use std::ffi::{OsStr, OsString};
use std::fs::{self, OpenOptions, Permissions};
use std::io::{self, Read as _, Write as _};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::{OpenOptionsExt as _, PermissionsExt as _, symlink};
use std::path::{Component, Path};

use super::files::{File, FilesByPath};
use crate::security::users::VolumeOwner;

const DATA: &str = "..data";
const NEW_DATA: &str = "..data_tmp";

/// Updates the directory to contain exactly these files, unless it already does. Only the node writes to it.
pub(super) fn write(dir: &Path, files: &FilesByPath, owner: VolumeOwner) -> io::Result<()> {
    fs::create_dir_all(dir)?;
    super::set_mode(dir, 0o755)?;
    let old = fs::read_link(dir.join(DATA)).ok().map(OsString::from);
    let with_final_mode = |file: &File| File { mode: mode_for(file.mode, owner), ..file.clone() };
    let files: FilesByPath = files.iter().map(|(path, file)| (path.clone(), with_final_mode(file))).collect();
    if old.as_ref().is_some_and(|old| is_same(&dir.join(old), &files)) {
        link_visible_names(dir, &files)?;
        return Ok(());
    }
    let name = create_timestamped_dir(dir)?;
    let replaced = write_files(&dir.join(&name), &files, owner).and_then(|()| {
        let _ = fs::remove_file(dir.join(NEW_DATA));
        symlink(&name, dir.join(NEW_DATA))?;
        fs::rename(dir.join(NEW_DATA), dir.join(DATA))
    });
    if let Err(error) = replaced {
        // Each retry on a full disk would otherwise leave a directory behind.
        let _ = fs::remove_dir_all(dir.join(&name));
        return Err(error);
    }
    link_visible_names(dir, &files)?;
    sweep(dir, &name)
}

/// Returns whether the directory holds the complete result of an earlier [`write()`].
pub(super) fn is_populated(dir: &Path) -> bool {
    let Ok(mut entries) = fs::read_dir(dir.join(DATA)) else { return false };
    entries.all(|entry| entry.is_ok_and(|entry| dir.join(entry.file_name()).exists()))
}

/// Returns a file's mode, with read permission added if the pod has an `fsGroup`.
fn mode_for(mode: u32, owner: VolumeOwner) -> u32 {
    if owner.has_group() { mode | 0o440 } else { mode }
}

/// Creates a timestamped directory and returns its name. Retries if the name is taken.
fn create_timestamped_dir(dir: &Path) -> io::Result<String> {
    loop {
        let name = jiff::Timestamp::now().strftime("..%Y_%m_%d_%H_%M_%S.%9f").to_string();
        match fs::create_dir(dir.join(&name)) {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
            made => return made.map(|()| name),
        }
    }
}

fn write_files(dir: &Path, files: &FilesByPath, owner: VolumeOwner) -> io::Result<()> {
    for (path, File { bytes, mode, user }) in files {
        let path = checked(path)?;
        let target = dir.join(path);
        if let Some(parent) = target.parent() {
            fs::create_dir_all(parent)?;
        }
        // Keep the file private to the node until its content, owner and mode are final.
        let mut file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(&target)?;
        file.write_all(bytes)?;
        owner.chown_path(&target, *user)?;
        file.set_permissions(Permissions::from_mode(*mode))?;
    }
    Ok(())
}

/// Rejects a path that would leave the volume or use a reserved name. Validation already does, so this is a second line
/// of defence.
fn checked(path: &str) -> io::Result<&Path> {
    let path = Path::new(path);
    let mut parts = path.components();
    let good = parts.clone().next().is_some() && parts.all(|part| matches!(part, Component::Normal(_)));
    let reserved = path.as_os_str().as_bytes().starts_with(b"..");
    if good && !reserved {
        Ok(path)
    } else {
        Err(io::Error::other(format!("{path:?} is not a valid path in a volume")))
    }
}

fn is_same(dir: &Path, files: &FilesByPath) -> bool {
    let Ok(existing) = walk(dir, Path::new("")) else { return false };
    existing.len() == files.len()
        && files.iter().all(|(path, file)| existing.contains(path) && file_matches(&dir.join(path), file))
}

/// Returns the relative paths of all files under a directory.
fn walk(dir: &Path, rest: &Path) -> io::Result<BTreeSet<String>> {
    let mut found = BTreeSet::new();
    for entry in fs::read_dir(dir.join(rest))? {
        let entry = entry?;
        let path = rest.join(entry.file_name());
        if entry.file_type()?.is_dir() {
            found.extend(walk(dir, &path)?);
        } else {
            found.insert(path.display().to_string());
        }
    }
    Ok(found)
}

fn file_matches(path: &Path, file: &File) -> bool {
    let Ok(mut open) = fs::File::open(path) else { return false };
    let same_size = open.metadata().is_ok_and(|metadata| {
        metadata.len() == file.bytes.len() as u64 && metadata.permissions().mode() & 0o777 == file.mode
    });
    let mut bytes = Vec::with_capacity(file.bytes.len());
    same_size && open.read_to_end(&mut bytes).is_ok() && bytes == file.bytes
}

/// Creates the visible symlinks, one for each top-level name, and removes all others.
fn link_visible_names(dir: &Path, files: &FilesByPath) -> io::Result<()> {
    let top = |path: &String| Path::new(path).components().next().map(|part| part.as_os_str().to_owned());
    let names: BTreeSet<OsString> = files.keys().filter_map(top).collect();
    for name in &names {
        match symlink(Path::new(DATA).join(name), dir.join(name)) {
            Err(error) if error.kind() != io::ErrorKind::AlreadyExists => return Err(error),
            _ => {}
        }
    }
    for entry in fs::read_dir(dir)? {
        let name = entry?.file_name();
        if !is_internal(&name) && !names.contains(&name) {
            fs::remove_file(dir.join(name))?;
        }
    }
    Ok(())
}

/// Removes old timestamped directories, including incomplete ones that a power cut left behind.
fn sweep(dir: &Path, current: &str) -> io::Result<()> {
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        if entry.file_type()?.is_dir() && is_internal(&entry.file_name()) && entry.file_name() != current {
            fs::remove_dir_all(entry.path())?;
        }
    }
    Ok(())
}

/// Returns whether a name is one of this writer's internal entries.
fn is_internal(name: &OsStr) -> bool {
    name.as_bytes().starts_with(b"..")
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, Ordering};

    use super::*;

    fn files(entries: &[(&str, &str)]) -> FilesByPath {
        let file = |text: &str| File { bytes: text.into(), mode: 0o644, user: None };
        entries.iter().map(|(path, text)| ((*path).to_owned(), file(text))).collect()
    }

    fn names(dir: &Path) -> Vec<String> {
        let mut names: Vec<_> = fs::read_dir(dir)
            .expect("there")
            .flatten()
            .map(|entry| entry.file_name().display().to_string())
            .filter(|name| !name.starts_with("..2"))
            .collect();
        names.sort();
        names
    }

    #[test]
    fn layout_matches_upstream() {
        let dir = tempfile::tempdir().expect("a directory");
        let volume = dir.path().join("v");
        write(&volume, &files(&[("a", "1"), ("d/e/f", "2")]), VolumeOwner::default()).expect("written");
        assert_eq!(names(&volume), ["..data", "a", "d"]);
        let data = fs::read_link(volume.join(DATA)).expect("a link");
        assert!(data.to_str().expect("text").starts_with("..20") && data.is_relative());
        assert_eq!(fs::read_link(volume.join("a")).expect("a link"), Path::new("..data/a"));
        assert_eq!(fs::read_to_string(volume.join("d/e/f")).expect("a file"), "2");

        write(&volume, &files(&[("a", "1"), ("d/e/f", "2")]), VolumeOwner::default()).expect("written");
        assert_eq!(fs::read_link(volume.join(DATA)).expect("a link"), data, "nothing has changed");

        // Simulate the leftovers of a power cut.
        fs::create_dir(volume.join("..2020_01_01_00_00_00.000000000")).expect("made");
        symlink("..2020_01_01_00_00_00.000000000", volume.join(NEW_DATA)).expect("linked");
        write(&volume, &files(&[("a", "3"), ("g", "4")]), VolumeOwner::default()).expect("written");
        assert_eq!(names(&volume), ["..data", "a", "g"]);
        let own =
            fs::read_dir(&volume).expect("there").flatten().filter(|e| e.path().is_dir() && !e.path().is_symlink());
        assert_eq!(own.count(), 1);
        assert!(write(&volume, &files(&[("../out", "5")]), VolumeOwner::default()).is_err());
        assert!(!dir.path().join("out").exists());
    }

    #[test]
    fn failed_write_keeps_the_previous_files() {
        let dir = tempfile::tempdir().expect("a directory");
        let volume = dir.path();
        assert!(!is_populated(volume));
        write(volume, &files(&[("a", "1")]), VolumeOwner::default()).expect("written");
        assert!(write(volume, &files(&[("a", "2"), ("b/../c", "3")]), VolumeOwner::default()).is_err());
        assert!(is_populated(volume));
        assert_eq!(fs::read_to_string(volume.join("a")).expect("a file"), "1");
        assert_eq!(fs::read_dir(volume).expect("there").count(), 3, "`a`, `..data` and its target");
    }

    #[test]
    fn readers_never_see_a_partial_update() {
        let dir = tempfile::tempdir().expect("a directory");
        let volume = dir.path();
        let version = |n: usize| (0..20).map(|file| (format!("f{file}"), n.to_string())).collect::<Vec<_>>();
        let write_version = |n: usize| {
            let entries = version(n);
            let entries: Vec<_> = entries.iter().map(|(path, text)| (path.as_str(), text.as_str())).collect();
            write(volume, &files(&entries), VolumeOwner::default()).expect("written");
        };
        write_version(0);
        let done = AtomicBool::new(false);
        let seen = std::thread::scope(|scope| {
            let reader = scope.spawn(|| {
                let mut seen = BTreeSet::new();
                while !done.load(Ordering::Relaxed) {
                    // A reader that resolves the symlink once sees a consistent version, and the visible names always
                    // exist.
                    let data = volume.join(fs::read_link(volume.join(DATA)).expect("always there"));
                    let texts: Result<BTreeSet<String>, _> =
                        (0..20).map(|file| fs::read_to_string(data.join(format!("f{file}")))).collect();
                    if let Ok(texts) = texts {
                        assert_eq!(texts.len(), 1, "{texts:?}");
                        seen.extend(texts);
                    }
                }
                seen
            });
            (1..200).for_each(write_version);
            done.store(true, Ordering::Relaxed);
            reader.join().expect("no mixture")
        });
        assert!(!seen.is_empty());
    }
}
