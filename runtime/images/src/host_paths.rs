//! `husk.allowedHostPaths`: decides each path on the node that a pod names, as a volume or as an image.

mod private;
mod recorded;

use std::borrow::Cow;
use std::io;
use std::os::fd::{AsRawFd as _, OwnedFd};
use std::path::{Component, Path, PathBuf};

use cap_std::ambient_authority;
use cap_std::fs::{Dir, OpenOptions, OpenOptionsExt as _};
use husk_util::resolve_symlinks;
use k8s_openapi::api::core::v1::PodSpec;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use rustix::fs::OFlags;

use self::private::PrivatePaths;
pub use self::recorded::RecordedPaths;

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
    private: PrivatePaths,
    /// The manifests are private too, except as images.
    private_manifests: PrivatePaths,
    recorded: RecordedPaths,
    node_name: String,
    /// The recorded paths of the pod that this value is for.
    own: Vec<PathBuf>,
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
    #[error("{} is outside husk.allowedHostPaths; use {alternative}, or add this to the agent's configuration and restart it: husk: {{allowedHostPaths: {extended}}}", .path.display())]
    Outside {
        /// The rejected path.
        path: PathBuf,
        /// The allowed paths and the rejected one, in JSON.
        extended: String,
        /// A replacement that needs no path.
        alternative: &'static str,
    },
    /// The path overlaps one of the agent's own.
    #[error("{} would expose the agent's own {}, which no setting allows; use a path that neither contains it nor is inside it", .path.display(), .private.display())]
    Private {
        /// The rejected path.
        path: PathBuf,
        /// The agent's directory or file.
        private: PathBuf,
    },
    /// The path is missing, or leaves its allowed directory.
    #[error("can't open {}: {}; the path must exist, and a symlink must be relative, and stay inside its directory of husk.allowedHostPaths", .0.display(), .1)]
    Open(PathBuf, io::Error),
}

impl HostPaths {
    /// Keeps the agent's data, its manifests and its `other` paths from pods. This blocks.
    pub fn protect(&mut self, data_dir: &Path, other: &[PathBuf]) {
        self.private = PrivatePaths::new(Some(data_dir), other);
        self.private_manifests = PrivatePaths::new(None, self.manifests.as_slice());
    }

    /// Lets workloads keep the paths that were recorded for them, even private ones.
    pub fn keep(&mut self, recorded: RecordedPaths, node_name: &str) {
        self.recorded = recorded;
        node_name.clone_into(&mut self.node_name);
    }

    /// Allows all pods the recorded paths, except those that overlap private ones.
    pub fn allow_recorded(&mut self) {
        let shared = self.recorded.paths().filter(|path| !self.is_private(path));
        let shared = Vec::from_iter(shared.filter(|path| !self.is_listed(path)).map(Path::to_owned));
        if let Some(allowed) = &mut self.allowed {
            allowed.extend(shared);
        }
    }

    /// Returns the rules for one pod. They are borrowed unless the pod has recorded paths.
    pub fn for_pod(&self, metadata: &ObjectMeta, spec: Option<&PodSpec>) -> Cow<'_, Self> {
        let own = self.recorded.for_pod(metadata, spec, &self.node_name);
        if own == self.own { Cow::Borrowed(self) } else { Cow::Owned(Self { own, ..self.clone() }) }
    }

    /// Returns whether `husk.allowedHostPaths` covers a path without `..`.
    pub fn is_listed(&self, path: &Path) -> bool {
        self.allowed.as_ref().is_none_or(|allowed| allowed.iter().any(|root| path.starts_with(root)))
    }

    /// Returns whether a path without `..` overlaps one of the agent's own. Does no I/O.
    pub fn is_private(&self, path: &Path) -> bool {
        self.check_private(path, path).is_err()
    }

    /// Returns the only way in which a path may be opened, or `None` if it may be opened as it is. Does no I/O, so the
    /// caller must also [resolve](Self::resolve) a path before it is used.
    pub fn decide(&self, path: &Path, usage: PathUse<'_>) -> Result<Option<Beneath<'_>>, HostPathError> {
        let plain = normalized(path);
        if self.is_trusted(path, usage) {
            return Ok(None);
        }

        self.check_private(&plain, &plain)?;
        let Some(allowed) = &self.allowed else { return Ok(None) };

        // Only the outermost directory cannot be replaced by a pod.
        let inside = allowed.iter().filter_map(|root| Some((root, plain.strip_prefix(root).ok()?)));
        if let Some((root, rest)) = inside.min_by_key(|(root, _)| root.as_os_str().len()) {
            return Ok(Some(Beneath { rules: self, root, rest: rest.to_owned() }));
        }

        let alternative = match usage {
            PathUse::Image { .. } => "an image from `husk apply` or `husk image import`",
            PathUse::Volume => "a PersistentVolumeClaim",
        };
        let extended = allowed.iter().chain([&plain]).map(|root| root.to_string_lossy());
        let extended = serde_json::Value::from_iter(extended).to_string();
        Err(HostPathError::Outside { path: plain, extended, alternative })
    }

    /// Like [`decide`](Self::decide), but also rejects a path whose symlinks lead to a private one. This blocks.
    pub fn resolve(&self, path: &Path, usage: PathUse<'_>) -> Result<Option<Beneath<'_>>, HostPathError> {
        let decision = self.decide(path, usage)?;
        if self.private.is_set() && !self.is_trusted(path, usage) {
            self.check_private(path, &resolve_symlinks(path))?;
        }
        Ok(decision)
    }

    /// Returns whether a path was recorded for the pod, or is an image that the node's owner has put beside the manifests.
    fn is_trusted(&self, path: &Path, usage: PathUse<'_>) -> bool {
        self.own.contains(&normalized(path))
            || matches!(usage, PathUse::Image { base } if self.is_beside_manifests(path, base))
    }

    fn check_private(&self, path: &Path, resolved: &Path) -> Result<(), HostPathError> {
        match self.private.overlap(resolved).or_else(|| self.private_manifests.overlap(resolved)) {
            Some(private) => Err(HostPathError::Private { path: path.to_owned(), private: private.to_owned() }),
            None => Ok(()),
        }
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
        // manifests, which may hold Secrets, a hidden directory such as `.git`, or the agent's own files.
        let is_hidden = rest.iter().any(|name| name.as_encoded_bytes().starts_with(b"."));
        let has_state = base.starts_with(&manifests) && (path.starts_with(&base) || base.starts_with(&path));
        path != manifests && !is_hidden && !has_state && self.private.overlap(&path).is_none()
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
    rules: &'a HostPaths,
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
        if self.is_root() {
            return std::fs::File::create_new(self.root).map(drop);
        }
        self.open_root()?.open_with(&self.rest, OpenOptions::new().write(true).create_new(true)).map(drop)
    }

    /// Opens the directory or file. The returned path refers to it while the descriptor is open, whatever pods rename.
    pub fn open(&self) -> Result<(PathBuf, OwnedFd), HostPathError> {
        let path = self.root.join(&self.rest);
        let failed = |error| HostPathError::Open(path.clone(), error);
        let mut options = OpenOptions::new();
        options.read(true).custom_flags(OPEN_FLAGS.bits().cast_signed());

        // An allowed path may itself be a file.
        let file = match self.is_root() {
            true => cap_std::fs::File::open_ambient_with(self.root, &options, ambient_authority()),
            false => self.open_root().and_then(|root| root.open_with(&self.rest, &options)),
        };
        let file = file.map_err(failed)?;

        // A pod may have replaced a part of the path with a symlink since it was resolved.
        let held = format!("/proc/self/fd/{}", file.as_raw_fd());
        self.rules.check_private(&path, &std::fs::read_link(&held).map_err(failed)?)?;

        // With the dot, even a call that follows no symlink finds the directory.
        let dot = if file.metadata().map_err(failed)?.is_dir() { "/." } else { "" };
        Ok(((held + dot).into(), file.into()))
    }

    fn is_root(&self) -> bool {
        self.rest.as_os_str().is_empty()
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
        let paths =
            HostPaths { allowed: Some(vec!["/media".into()]), manifests: Some("/site".into()), ..HostPaths::default() };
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

    #[test]
    fn private_paths_are_recorded_only_for_their_workload() {
        let pod = |name: &str| ObjectMeta { name: Some(name.into()), ..ObjectMeta::default() };
        let mut recorded = RecordedPaths::default();
        ["/", "/site/logs"].iter().for_each(|path| recorded.add_workload(Path::new(path), &pod("old"), "edge"));

        let mut paths = HostPaths { allowed: Some(Vec::new()), ..HostPaths::default() };
        paths.protect(Path::new("/site/state"), &[]);
        paths.keep(recorded, "edge");
        paths.allow_recorded();

        for (path, expected) in [
            ("/", [true, false]),
            ("/site/logs/app", [true, true]),
            ("/site/state/state.key", [false, false]),
            ("/etc", [false, false]),
        ] {
            let is_allowed = |name| paths.for_pod(&pod(name), None).decide(Path::new(path), PathUse::Volume).is_ok();
            assert_eq!(["old", "new"].map(is_allowed), expected, "{path}");
        }
    }
}
