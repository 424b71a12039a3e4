//! The reference: a thread with its own mount namespace and root.

use std::ffi::CString;
use std::path::{Path, PathBuf};
use std::{fs, io, thread};

use super::player::{self, Player};
use super::scenario::{MOUNTS, Scenario};

/// The operations on which Husk differs from Linux. Neither side performs them.
#[derive(Debug)]
pub(super) enum Difference {
    /// `..` in a path leaves the directory that the C library has selected. WASI requires `EPERM`, and guests that
    /// serve files rely on it.
    LeavesPreopen,
    /// A rename or a link between two mounts. It succeeds on one file system, as in earlier releases.
    CrossesMounts,
    /// A mount point is removed or created. Both sides fail, but the C library passes the path as `.`, which hides its
    /// parent and its slash and thus changes the error.
    NamesMountPoint,
    /// A descriptor of a directory of the image is kept. It refers to a path, so it would see a replacement.
    HoldsImageDirectory,
    /// A file is renamed to a directory above it, with a trailing slash. The error depends on the kernel's version.
    HasTwoErrors,
}

pub(super) fn is_available() -> bool {
    thread::spawn(|| unshare().is_ok()).join().expect("no panic")
}

/// Returns the result of each operation.
pub(super) fn play(scenario: &Scenario) -> Vec<Result<String, Difference>> {
    let dir = tempfile::tempdir().expect("a directory");
    let run = || {
        enter(scenario, dir.path()).expect("a mount namespace with overlayfs");
        let mut player = Player::default();
        let play = |operation: &String| difference(scenario, operation).map_or_else(|| Ok(player.play(operation)), Err);
        scenario.operations.iter().map(play).collect()
    };
    thread::scope(|scope| scope.spawn(run).join().expect("no panic"))
}

fn difference(scenario: &Scenario, operation: &str) -> Option<Difference> {
    let (verb, operands) = operation.split_once(' ')?;
    let count = if matches!(verb, "rename" | "link") { 2 } else { 1 };
    let paths: Vec<&str> = operands.split(' ').take(count).filter(|path| path.starts_with('/')).collect();
    if paths.iter().any(|path| leaves_preopen(path)) {
        return Some(Difference::LeavesPreopen);
    }

    if let ("rename", [from, to]) = (verb, &paths[..])
        && (from.ends_with('/') || to.ends_with('/'))
        && real_parent(from).zip(real(to)).is_some_and(|(parent, to)| parent.starts_with(to))
    {
        return Some(Difference::HasTwoErrors);
    }

    match (verb, &paths[..]) {
        ("rename" | "link", [from, to]) => {
            // A slash makes `link` follow a symlink.
            let followed = real(from).filter(|_| verb == "link" && (from.ends_with('/') || from.ends_with('.')));
            let from = followed.or_else(|| real_parent(from))?;
            (mount_of(&from) != mount_of(&real_parent(to)?)).then_some(Difference::CrossesMounts)
        }
        ("rmdir" | "unlink" | "create", [path]) => {
            let real = real(path).filter(|_| {
                Path::new(path).parent().is_none() || path.trim_end_matches('/').ends_with(['.', 'v', 'w', 'r', 'n'])
            })?;
            (mount_of(&real) == real).then_some(Difference::NamesMountPoint)
        }
        ("hold", [path]) => scenario.is_image_directory(&real(path)?).then_some(Difference::HoldsImageDirectory),
        _ => None,
    }
}

fn leaves_preopen(path: &str) -> bool {
    // The C library compares bytes.
    let contains = |mount: &&str| path.strip_prefix(mount).is_some_and(|rest| rest.starts_with('/'));
    let preopen = Path::new(MOUNTS.iter().map(|(_, mount, _)| *mount).rfind(contains).unwrap_or("/"));
    let mut before_dots = path.match_indices("..").filter_map(|(at, _)| real(&path[..at]));
    before_dots.any(|dir| dir == preopen || !dir.starts_with(preopen))
}

fn real(path: &str) -> Option<PathBuf> {
    fs::canonicalize(player::path(path)).ok()
}

fn real_parent(path: &str) -> Option<PathBuf> {
    real(&path[..=path.trim_end_matches('/').rfind('/')?])
}

fn mount_of(path: &Path) -> &'static Path {
    Path::new(MOUNTS.iter().map(|(_, mount, _)| *mount).rfind(|mount| path.starts_with(mount)).unwrap_or("/"))
}

/// Gives the calling thread the container's mounts. They end with the thread.
fn enter(scenario: &Scenario, dir: &Path) -> io::Result<()> {
    unshare()?;
    mount("", "/", "", libc::MS_REC | libc::MS_PRIVATE, "")?;
    mount("tmpfs", &dir.display().to_string(), "tmpfs", 0, "")?;
    std::env::set_current_dir(dir)?;

    scenario.create_files(dir);
    for name in ["root", "work", "upper/v", "upper/w", "upper/r"] {
        fs::create_dir_all(name)?;
    }
    mount("overlay", "root", "overlay", 0, "lowerdir=image,upperdir=upper,workdir=work,redirect_dir=off")?;

    let make_read_only = |target: &str| mount("", target, "", libc::MS_BIND | libc::MS_REMOUNT | libc::MS_RDONLY, "");
    for (source, path, is_read_only) in MOUNTS {
        let target = format!("root{path}");
        mount(source, &target, "", libc::MS_BIND, "")?;
        if is_read_only {
            make_read_only(&target)?;
        }
    }
    if scenario.has_read_only_root {
        make_read_only("root")?;
    }

    std::os::unix::fs::chroot("root")?;
    std::env::set_current_dir("/")
}

/// Gives the calling thread its own mounts, root and working directory.
fn unshare() -> io::Result<()> {
    // SAFETY: The call has no preconditions, and leaves the descriptors shared.
    check(unsafe { libc::unshare(libc::CLONE_NEWNS | libc::CLONE_FS) })
}

fn mount(source: &str, target: &str, kind: &str, flags: libc::c_ulong, data: &str) -> io::Result<()> {
    let [source, target, kind, data] = [source, target, kind, data].map(|text| CString::new(text).expect("no NUL"));
    // SAFETY: All strings are terminated.
    check(unsafe { libc::mount(source.as_ptr(), target.as_ptr(), kind.as_ptr(), flags, data.as_ptr().cast()) })
}

fn check(result: i32) -> io::Result<()> {
    if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}
