//! `husk.allowedHostPaths`: the directories to which `hostPath` and `local` volumes are limited.

use std::io;
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};

use cap_std::ambient_authority;
use cap_std::fs::{Dir, OpenOptions};

use super::{FieldError, confined};

/// A path inside an allowed directory. Pods can put symlinks there, so it is resolved without leaving that directory.
pub(super) struct Beneath<'a> {
    root: &'a Path,
    rest: &'a Path,
}

impl<'a> Beneath<'a> {
    /// Returns `None` if there is no limit.
    pub(super) fn find(path: &'a Path, allowed: Option<&'a [PathBuf]>) -> Result<Option<Self>, FieldError> {
        let Some(allowed) = allowed else { return Ok(None) };
        // Only the outermost directory cannot be replaced by a pod.
        let inside = allowed.iter().filter_map(|root| Some(Self { root, rest: path.strip_prefix(root).ok()? }));

        inside.min_by_key(|found| found.root.as_os_str().len()).map(Some).ok_or_else(|| {
            let listed: Vec<_> = allowed.iter().map(|root| root.to_string_lossy()).collect();
            let (path, listed) = (path.display(), listed.join(", "));
            let remedy = "use one of these directories or a PersistentVolumeClaim, or extend that setting";
            ("hostPath.path", format!("{path} is outside husk.allowedHostPaths [{listed}]; {remedy}"))
        })
    }

    pub(super) fn create_dir(&self) -> io::Result<()> {
        std::fs::create_dir_all(self.root)?;
        Dir::open_ambient_dir(self.root, ambient_authority())?.create_dir_all(self.rest)
    }

    pub(super) fn create_file(&self) -> io::Result<()> {
        let root = Dir::open_ambient_dir(self.root, ambient_authority())?;
        root.open_with(self.rest, OpenOptions::new().write(true).create_new(true)).map(drop)
    }

    /// Opens the directory or file, so that a later change of its path has no effect.
    pub(super) fn open(&self) -> io::Result<OwnedFd> {
        confined::open(self.root, &Path::new(".").join(self.rest).to_string_lossy(), None)
    }
}
