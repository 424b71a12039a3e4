//! The termination message file (`terminationMessagePath`).
//!
//! The kubelet bind-mounts this file over whatever is at its path. Husk places it in the first of these that applies:
//!
//! * the container's own root directory, if the path is in it;
//! * a scratch file that is mounted into a volume, if its directory there is empty or missing;
//! * the volume that contains the path.
//!
//! If the path is in an unwritable volume and its directory has other files, the container has no termination message
//! file.

use std::fs::{self, File, Metadata};
use std::io::{self, Read, Seek, SeekFrom};
use std::os::unix::fs::{MetadataExt, fchown};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use husk_util::FileVersion;
use rustix::fs::{AtFlags, Mode, OFlags};
use rustix::io::Errno;

use crate::error::RootError;
use crate::host::fs::Root;
use crate::instance::config::ContainerConfig;
use crate::instance::root::{create_dir_all_nofollow, find_mount, open_dir_nofollow};
use crate::instance::scratch::Scratch;
use crate::spec::mount::Mount;

/// Maximum number of bytes read, from the end of the file.
const MAX_BYTES: u64 = husk_core::termination_message::MAX_FILE_BYTES as u64;

/// Open flags that create a new file and fail if it exists.
const CREATE_NEW: OFlags =
    OFlags::WRONLY.union(OFlags::CREATE).union(OFlags::EXCL).union(OFlags::NOFOLLOW).union(OFlags::CLOEXEC);

/// Open flags that follow no symlink and wait for no FIFO.
const READ: OFlags = OFlags::NOFOLLOW.union(OFlags::NONBLOCK).union(OFlags::CLOEXEC);

/// Location of a container's termination message file.
#[derive(Debug)]
pub(crate) struct TerminationMessageFile {
    pub(crate) host: PathBuf,
    /// Parent directory, relative to `host`.
    dir: PathBuf,
    name: PathBuf,
    /// UID and GID of the guest, if it does not run as the agent's user.
    owner: Option<(u32, u32)>,
    /// Version of the file that a volume held when the container started. It is not this container's message.
    initial_version: Option<FileVersion>,
    pub(crate) is_in_volume: bool,
}

impl TerminationMessageFile {
    /// Creates the empty file, and adds any directory created for it to `scratch_dirs`. In a volume, an existing file
    /// is kept, and a guest that runs as another user must create the file itself, subject to its permissions.
    ///
    /// `lock_root` excludes the other containers that share the root. It is not held while a volume is used.
    pub(crate) fn prepare<Guard>(
        config: &mut ContainerConfig,
        scratch: Option<&Path>,
        scratch_dirs: &mut Vec<Arc<Scratch>>,
        lock_root: impl FnOnce() -> Guard,
    ) -> Result<Option<Self>, RootError> {
        let Some(path) = config.last_words.clone() else { return Ok(None) };
        let failed = |source| RootError::TerminationMessage { path: path.clone(), source };
        let Some((rest, mount)) = find_mount(&path, &config.mounts) else { return Ok(None) };
        let (Some(dir), Some(name)) = (rest.parent(), rest.file_name()) else { return Ok(None) };
        let (dir, name) = (dir.to_path_buf(), PathBuf::from(name));
        let is_in_scratch = scratch_dirs.iter().any(|scratch_dir| scratch_dir.path() == mount.host);
        let _preparing = is_in_scratch.then(lock_root);
        let owner = config.owner.as_ref().map(|owner| (owner.user, owner.group));
        let is_read_only = mount.read_only;
        // A template that is in use has the file already. No guest has changed it, so the path has no symlink.
        let is_ready = is_in_scratch && is_blank(&mount.host.join(&rest), owner);
        let mut file = if is_in_scratch {
            if !is_ready {
                create_dir_all_nofollow(&mount.host, &dir).map_err(failed)?;
            }
            Self { host: mount.host.clone(), dir, name, owner, initial_version: None, is_in_volume: false }
        } else if !dir.as_os_str().is_empty() && is_empty_or_missing(&mount.host, &dir) {
            let Some(scratch) = scratch else { return Ok(None) };
            let new_dir = Scratch::new("last-words-", scratch).map_err(failed)?;
            let host = new_dir.path().to_path_buf();
            scratch_dirs.push(Arc::new(new_dir));
            Self { host, dir: PathBuf::new(), name, owner, initial_version: None, is_in_volume: false }
        } else if !mount.read_only {
            Self { host: mount.host.clone(), dir, name, owner, initial_version: None, is_in_volume: true }
        } else {
            return Ok(None);
        };
        if file.is_in_volume {
            // An unwritable volume must not prevent the container from starting.
            return Ok(file.create_if_missing().is_ok().then_some(file));
        }
        let cleared = if is_ready { Ok(()) } else { file.clear() };
        match cleared {
            Ok(()) => {
                if is_read_only || !is_in_scratch {
                    config.mounts.push(Mount::new(file.host.join(&file.dir).join(&file.name), &path, false));
                }
                Ok(Some(file))
            }
            // The path is a directory or passes through a symlink, so there is no termination message file.
            Err(Errno::ISDIR | Errno::NOTDIR | Errno::LOOP | Errno::PERM) => Ok(None),
            Err(error) => Err(failed(error.into())),
        }
    }

    /// Creates the file in a volume if it is missing, and records its version. It is not created for a guest that runs
    /// as another user, which may lack permission.
    fn create_if_missing(&mut self) -> io::Result<()> {
        if self.owner.is_none() {
            create_dir_all_nofollow(&self.host, &self.dir)?;
            let dir = open_dir_nofollow(&self.host, &self.dir)?;
            match rustix::fs::openat(&dir, &self.name, CREATE_NEW, Mode::from_raw_mode(0o666)) {
                Ok(_) | Err(Errno::EXIST) => {}
                Err(error) => return Err(error.into()),
            }
        }
        self.initial_version = self.open().map(|(_, metadata)| FileVersion::of_content(&metadata));
        Ok(())
    }

    /// Replaces anything left by a previous instance with an empty file.
    fn clear(&self) -> Result<(), Errno> {
        let errno = |error: io::Error| Errno::from_io_error(&error).unwrap_or(Errno::IO);
        let dir = open_dir_nofollow(&self.host, &self.dir).map_err(errno)?;
        match rustix::fs::unlinkat(&dir, &self.name, AtFlags::empty()) {
            Ok(()) | Err(Errno::NOENT) => {}
            Err(error) => return Err(error),
        }
        let file = rustix::fs::openat(&dir, &self.name, CREATE_NEW, Mode::from_raw_mode(0o666))?;
        match self.owner {
            Some((user, group)) => fchown(&file, Some(user), Some(group)).map_err(errno),
            None => Ok(()),
        }
    }

    /// Reads the tail of the file. Symlinks and special files that the guest put in its place are not read.
    pub(crate) fn read(mut self, root: &Root) -> Option<Vec<u8>> {
        self.host = root.locate(&self.host);
        let (mut file, metadata) = self.open()?;
        if self.initial_version == Some(FileVersion::of_content(&metadata)) {
            return None;
        }
        file.seek(SeekFrom::Start(metadata.len().saturating_sub(MAX_BYTES))).ok()?;
        let mut bytes = Vec::new();
        file.take(MAX_BYTES).read_to_end(&mut bytes).ok()?;
        Some(bytes)
    }

    /// Opens the file if it is a regular file.
    fn open(&self) -> Option<(File, Metadata)> {
        let dir = open_dir_nofollow(&self.host, &self.dir).ok()?;
        let file = File::from(rustix::fs::openat(&dir, &self.name, READ, Mode::empty()).ok()?);
        let metadata = file.metadata().ok().filter(Metadata::is_file)?;
        // The guest did not write a file that another user owns, and may have moved it here to have the agent disclose
        // it.
        if self.owner.is_some_and(|(user, _)| user != metadata.uid()) {
            return None;
        }
        Some((file, metadata))
    }
}

/// Returns whether a path is an empty file that its owner can write. Opening it also detects a file system that has shut down.
fn is_blank(path: &Path, owner: Option<(u32, u32)>) -> bool {
    let Ok(file) = rustix::fs::open(path, READ, Mode::empty()) else { return false };
    File::from(file).metadata().is_ok_and(|file| {
        file.is_file()
            && file.len() == 0
            && file.mode() & 0o200 != 0
            && owner.is_none_or(|(user, _)| user == file.uid())
    })
}

/// Returns whether a directory is empty or missing.
fn is_empty_or_missing(base: &Path, dir: &Path) -> bool {
    match fs::read_dir(base.join(dir)) {
        Ok(mut entries) => entries.next().is_none(),
        Err(error) => error.kind() == io::ErrorKind::NotFound,
    }
}
