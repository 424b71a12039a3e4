//! Confined path resolution inside a volume. Guests can write to a volume while the node accesses it, so every step
//! stays inside, whatever symlinks and `..` they insert. Symlinks are followed only within the same volume, and an
//! attempt to leave it is an error.

use std::io::{self, Read as _};
use std::os::fd::OwnedFd;
use std::path::{Component, Path, PathBuf};

use cap_std::ambient_authority;
use cap_std::fs::{Dir, OpenOptions, OpenOptionsExt as _, PermissionsExt as _};
use rustix::fs::{Mode, OFlags};

use crate::security::users::VolumeOwner;

/// Maximum size of a file that is read as text.
const MAX_TEXT: u64 = 1 << 20;

/// Flags that open a directory but not a symlink that a guest put in its place.
const DIR_FLAGS: OFlags = OFlags::DIRECTORY.union(OFlags::NOFOLLOW).union(OFlags::CLOEXEC);

/// Opens a directory or file inside a volume. If nothing exists there and an owner is given, creates a directory with
/// that owner and the volume's own mode.
pub(super) fn open(volume: &Path, path: &str, create_as: Option<VolumeOwner>) -> io::Result<OwnedFd> {
    let path = Path::new(path);
    if path.components().any(|part| !matches!(part, Component::Normal(_) | Component::CurDir)) {
        return Err(io::Error::other("it must be a relative path without `..`"));
    }
    let root = Dir::open_ambient_dir(volume, ambient_authority())?;
    let only_path = i32::try_from(OFlags::PATH.bits()).map_err(io::Error::other)?;
    let open = || root.open_with(path, OpenOptions::new().read(true).custom_flags(only_path)).map(OwnedFd::from);
    match open() {
        Err(error) if error.kind() == io::ErrorKind::NotFound => match create_as {
            Some(owner) => {
                create_dirs(&root, path, owner)?;
                open()
            }
            None => Err(io::Error::new(io::ErrorKind::NotFound, "there is no such file")),
        },
        opened => opened,
    }
}

/// Creates a directory and its parents.
fn create_dirs(root: &Dir, path: &Path, owner: VolumeOwner) -> io::Result<()> {
    let mode = root.dir_metadata()?.permissions().mode() & 0o7777;
    let mut below = PathBuf::new();
    for part in path.components() {
        below.push(part);
        match root.create_dir(&below) {
            Ok(()) => {
                let above =
                    root.open_dir(below.parent().filter(|above| *above != Path::new("")).unwrap_or(Path::new(".")))?;
                let made = rustix::fs::openat(&above, part.as_os_str(), DIR_FLAGS, Mode::empty())?;
                owner.chown_open(&made)?;
                rustix::fs::fchmod(&made, Mode::from_raw_mode(mode))?;
            }
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

/// Reads a text file inside a volume.
pub(super) fn read_text(volume: &Path, path: &str) -> Option<String> {
    String::from_utf8(read(volume, path).ok()?).ok()
}

/// Reads a small file inside a volume.
pub(super) fn read(volume: &Path, path: &str) -> io::Result<Vec<u8>> {
    let root = Dir::open_ambient_dir(volume, ambient_authority())?;
    // Opening a FIFO or another special file must not block.
    let no_wait = i32::try_from(OFlags::NONBLOCK.bits()).map_err(io::Error::other)?;
    let file = root.open_with(path, OpenOptions::new().read(true).custom_flags(no_wait))?;

    let metadata = file.metadata()?;
    if !metadata.is_file() || metadata.len() > MAX_TEXT {
        return Err(io::Error::other("it is not a regular file of at most 1 MiB"));
    }

    let mut bytes = Vec::new();
    file.take(MAX_TEXT).read_to_end(&mut bytes)?;
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::fd::AsRawFd as _;
    use std::os::unix::fs::symlink;
    use std::sync::atomic::{AtomicBool, Ordering};

    use super::*;

    fn path_of(open: &OwnedFd) -> PathBuf {
        fs::read_link(format!("/proc/self/fd/{}", open.as_raw_fd())).expect("open")
    }

    #[test]
    fn symlinks_are_followed_only_inside_the_volume() {
        let temp = tempfile::tempdir().expect("a directory");
        let (volume, outside) = (temp.path().join("v"), temp.path().join("outside"));
        fs::create_dir_all(volume.join("real/deep")).expect("made");
        fs::create_dir(&outside).expect("made");
        fs::write(outside.join("secret"), "s").expect("written");
        symlink("real", volume.join("link")).expect("linked");
        symlink("../outside", volume.join("out")).expect("linked");
        symlink(&outside, volume.join("absolute")).expect("linked");
        symlink("loop", volume.join("loop")).expect("linked");
        assert_eq!(
            path_of(&open(&volume, "link/deep", Some(VolumeOwner::default())).expect("inside")),
            volume.join("real/deep")
        );
        assert_eq!(
            path_of(&open(&volume, "link/new/er", Some(VolumeOwner::default())).expect("made")),
            volume.join("real/new/er")
        );
        for path in ["out", "out/new", "absolute", "absolute/new", "loop", "../outside", "/", "real/../../outside", ""]
        {
            let opened = open(&volume, path, Some(VolumeOwner::default()));
            assert!(opened.is_err() || path_of(&opened.expect("open")).starts_with(&volume), "{path}");
        }
        assert!(open(&volume, "none", None).is_err() && !volume.join("none").exists());
        assert_eq!(fs::read_dir(&outside).expect("there").count(), 1);
        assert_eq!(read_text(&volume, "out/secret"), None);
        assert_eq!(read_text(&volume, "../outside/secret"), None);
        fs::hard_link(outside.join("secret"), volume.join("hard")).expect("by the host");
        assert_eq!(read_text(&volume, "hard").as_deref(), Some("s"), "a hard link is a file of the volume");
    }

    #[test]
    fn racing_renames_cannot_escape_the_volume() {
        let temp = tempfile::tempdir().expect("a directory");
        let (volume, outside) = (temp.path().join("v"), temp.path().join("outside"));
        fs::create_dir_all(volume.join("real/b")).expect("made");
        fs::create_dir_all(outside.join("b")).expect("made");
        fs::write(outside.join("b/env"), "secret").expect("written");
        fs::write(volume.join("real/b/env"), "own").expect("written");
        symlink("../outside", volume.join("trap")).expect("linked");
        let done = AtomicBool::new(false);
        std::thread::scope(|scope| {
            scope.spawn(|| {
                // Rename within the volume, as a guest can.
                let path = |name: &str| volume.join(name);
                while !done.load(Ordering::Relaxed) {
                    for (from, to) in [("real", "a"), ("a", "real"), ("trap", "a"), ("a", "trap")] {
                        let _ = fs::rename(path(from), path(to));
                    }
                }
            });
            for _ in 0..3000 {
                if let Ok(opened) = open(&volume, "a/b/made", Some(VolumeOwner::default())) {
                    assert!(path_of(&opened).starts_with(&volume), "{:?}", path_of(&opened));
                }
                let text = read_text(&volume, "a/b/env");
                assert!(text.is_none() || text.as_deref() == Some("own"), "{text:?}");
                let _ = super::super::usage::usage(&volume, u64::MAX);
            }
            done.store(true, Ordering::Relaxed);
        });
        assert!(!outside.join("b/made").exists());
    }
}
