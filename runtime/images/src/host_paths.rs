//! `husk.allowedHostPaths`: decides each path on the node that a pod names, as a volume or as an image.

use std::io;
use std::os::fd::{AsRawFd as _, OwnedFd};
use std::path::{Component, Path, PathBuf};

use cap_std::ambient_authority;
use cap_std::fs::{Dir, OpenOptions, OpenOptionsExt as _};
use rustix::fs::OFlags;

/// Flags that open any type of file without blocking.
#[cfg(target_os = "linux")]
const OPEN_FLAGS: OFlags = OFlags::PATH;
#[cfg(not(target_os = "linux"))]
const OPEN_FLAGS: OFlags = OFlags::NONBLOCK;

/// The paths that pods may name. The default has no limit.
#[derive(Clone, Debug, Default)]
pub struct HostPaths {
    /// `husk.allowedHostPaths`, or `None` if there is no limit.
    pub allowed: Option<Vec<PathBuf>>,
    /// `staticPodPath`, whose manifests may have their images beside them.
    pub manifests: Option<PathBuf>,
}

/// The use that a pod makes of a path.
#[derive(Clone, Copy, Debug)]
pub enum PathUse<'a> {
    /// A `hostPath` or `local` volume.
    Volume,
    /// The image of a container or of a volume.
    Image {
        /// The manifest directory for a static pod, and otherwise the data directory.
        base: &'a Path,
    },
}

/// The reason why a pod cannot use a path.
#[derive(Debug, thiserror::Error)]
pub enum HostPathError {
    /// The path is in no allowed directory.
    #[error("{} is outside husk.allowedHostPaths [{listed}]; use one of these directories or {alternative}, or extend that setting", .path.display())]
    Outside {
        /// The rejected path.
        path: PathBuf,
        /// The allowed directories.
        listed: String,
        /// A replacement that needs no path.
        alternative: &'static str,
    },
    /// The path is missing, or leaves its allowed directory.
    #[error("can't open {}: {}; the path must exist, and a symlink must be relative, and stay inside its directory of husk.allowedHostPaths", .0.display(), .1)]
    Open(PathBuf, io::Error),
}

impl HostPaths {
    /// Returns the only way in which a path may be opened, or `None` if it may be opened as it is. Does no I/O.
    pub fn decide(&self, path: &Path, usage: PathUse<'_>) -> Result<Option<Beneath<'_>>, HostPathError> {
        let Some(allowed) = &self.allowed else { return Ok(None) };
        let plain = normalized(path);

        // Only the outermost directory cannot be replaced by a pod.
        let inside = allowed.iter().filter_map(|root| Some((root, plain.strip_prefix(root).ok()?)));
        if let Some((root, rest)) = inside.min_by_key(|(root, _)| root.as_os_str().len()) {
            return Ok(Some(Beneath { root, rest: rest.to_owned() }));
        }

        let alternative = match usage {
            PathUse::Image { base } if self.is_beside_manifests(path, base) => return Ok(None),
            PathUse::Image { .. } => "an image from `husk apply` or `husk image import`",
            PathUse::Volume => "a PersistentVolumeClaim",
        };
        let listed: Vec<_> = allowed.iter().map(|root| root.to_string_lossy()).collect();
        Err(HostPathError::Outside { path: plain, listed: listed.join(", "), alternative })
    }

    /// Returns whether a path is among the files that the node's owner has put into the manifest directory.
    fn is_beside_manifests(&self, path: &Path, base: &Path) -> bool {
        let Some(manifests) = self.manifests.as_deref().map(absolute) else { return false };
        let path = absolute(path);
        let base = absolute(base);
        let Ok(rest) = path.strip_prefix(&manifests) else { return false };
        if base == manifests {
            return rest.components().all(|part| part != Component::ParentDir);
        }

        // The pods of a workload from this directory cannot be distinguished from a client's. They must not get the
        // manifests, which may hold Secrets, a hidden directory such as `.git`, or the data directory.
        let is_hidden = rest.iter().any(|name| name.as_encoded_bytes().starts_with(b"."));
        let has_state = base.starts_with(&manifests) && (path.starts_with(&base) || base.starts_with(&path));
        path != manifests && !is_hidden && !has_state
    }
}

fn absolute(path: &Path) -> PathBuf {
    std::path::absolute(path).unwrap_or_else(|_| path.to_owned())
}

/// Returns the absolute path without `..`, regardless of symlinks.
fn normalized(path: &Path) -> PathBuf {
    let mut plain = PathBuf::new();
    for part in absolute(path).components() {
        match part {
            Component::ParentDir => drop(plain.pop()),
            part => plain.push(part),
        }
    }
    plain
}

/// A path inside an allowed directory. Pods can put symlinks there, so it is resolved without leaving that directory.
#[derive(Debug)]
pub struct Beneath<'a> {
    root: &'a Path,
    rest: PathBuf,
}

impl Beneath<'_> {
    /// Creates the directory and its parents.
    pub fn create_dir(&self) -> io::Result<()> {
        std::fs::create_dir_all(self.root)?;
        self.open_root()?.create_dir_all(&self.rest)
    }

    /// Creates an empty file.
    pub fn create_file(&self) -> io::Result<()> {
        self.open_root()?.open_with(&self.rest, OpenOptions::new().write(true).create_new(true)).map(drop)
    }

    /// Opens the directory or file. The returned path refers to it while the descriptor is open, whatever pods rename.
    pub fn open(&self) -> Result<(PathBuf, OwnedFd), HostPathError> {
        let failed = |error| HostPathError::Open(self.root.join(&self.rest), error);
        let mut options = OpenOptions::new();
        options.read(true).custom_flags(OPEN_FLAGS.bits().cast_signed());

        let root = self.open_root().map_err(failed)?;
        let file = root.open_with(Path::new(".").join(&self.rest), &options).map_err(failed)?;

        // With the dot, even a call that follows no symlink finds the directory.
        let dot = if file.metadata().map_err(failed)?.is_dir() { "/." } else { "" };
        Ok((format!("/proc/self/fd/{}{dot}", file.as_raw_fd()).into(), file.into()))
    }

    fn open_root(&self) -> io::Result<Dir> {
        Dir::open_ambient_dir(self.root, ambient_authority())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn manifest_directory_provides_only_images() {
        let paths = HostPaths { allowed: Some(vec!["/media".into()]), manifests: Some("/site".into()) };
        let uses = [
            PathUse::Volume,
            PathUse::Image { base: Path::new("/site/var/data") },
            PathUse::Image { base: Path::new("/site") },
        ];

        for (path, expected) in [
            ("/media/app", [true, true, true]),
            ("/site/../media/app", [true, true, true]),
            ("/site/./app.wasm", [false, true, true]),
            ("/site/.", [false, false, true]),
            ("/site/.git", [false, false, true]),
            ("/site/var", [false, false, true]),
            ("/site/var/data/pods", [false, false, true]),
            ("/site/app/../../etc", [false, false, false]),
            ("/media/../etc", [false, false, false]),
            ("/media-2", [false, false, false]),
        ] {
            assert_eq!(uses.map(|usage| paths.decide(Path::new(path), usage).is_ok()), expected, "{path}");
        }
    }
}
