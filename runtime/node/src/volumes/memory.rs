//! Memory-backed volumes (`emptyDir` with `medium: Memory`). They are directories on an existing tmpfs, so they need no
//! root privileges and do not wear the flash. As upstream, their content survives any restart of the agent and is lost
//! at a reboot.
//!
//! They are placed where no other user can write, or else on the disk, because a user who can plant a symlink in place
//! of one of these directories could choose what gets removed. All creation, sweeping and removal goes through open,
//! verified directory descriptors.

mod shared;

use std::collections::HashSet;
use std::ffi::OsStr;
use std::fs::{self, File, TryLockError};
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{env, io};

use husk_core::eviction::Observation;
use husk_core::io::PodUid;
use husk_engine::MemoryDir;
use husk_util::remove_tree_in;
use k8s_openapi::api::core::v1::Pod;
use rustix::fs::{CWD, Dir, Mode, OFlags};
use rustix::io::Errno;
use uuid::Uuid;

use self::shared::SharedDir;
use crate::job::job_name;

/// The `statfs` magic number of tmpfs.
const TMPFS: u32 = 0x0102_1994;
/// Name of the directory, in the runtime directory, that holds the directories of all agents.
const AGENTS_DIR: &str = "husk-memory";
/// Name of the file, in the data directory, that holds the name of this agent's directory.
const ID_FILE: &str = "memory-id";
/// The tmpfs that holds Secret volumes if there is no runtime directory in memory.
const SHARED_MEMORY: &str = "/dev/shm";
/// Name of the directory, among a pod's volumes, for the initial roots of its containers. It is not a valid volume name.
const ROOTS_DIR: &str = ".roots";
/// Name of the directory, beside those of the pods, for the output of running containers. No UID has an underscore.
const LOGS_DIR: &str = "_logs";

/// Flags that open a directory but not a symlink in its place.
const DIR_FLAGS: OFlags = OFlags::DIRECTORY.union(OFlags::NOFOLLOW).union(OFlags::CLOEXEC);

/// The location of an agent's memory-backed volumes.
#[derive(Clone, Debug)]
pub struct MemoryVolumes {
    /// The agent's directory, or the reason that there is none.
    own: Result<Arc<AgentDir>, Arc<str>>,
    /// The location of Secret volumes if there is no such directory.
    shared: Arc<SharedDir>,
}

/// The agent's directory, with one subdirectory per pod.
#[derive(Debug)]
struct AgentDir {
    path: PathBuf,
    /// The open directory. It stays locked while the agent runs, to exclude an agent that has a copy of the data
    /// directory.
    dir: File,
}

/// A user's runtime directory.
struct RuntimeDir {
    path: PathBuf,
    /// The permission bits that it must not have.
    forbidden_bits: Mode,
}

impl MemoryVolumes {
    /// Returns no location, for an agent without persistent state. If it were killed, its files would never be removed.
    pub(crate) fn none() -> Self {
        Self::new(Err("memory-backed volumes need an agent with its own data directory".into()))
    }

    /// Opens the location for the agent with this data directory.
    pub fn for_data_dir(data_dir: &Path) -> Self {
        Self::at(RuntimeDir::for_current_user(), data_dir)
    }

    fn at(place: Option<RuntimeDir>, data_dir: &Path) -> Self {
        let place = place.ok_or_else(|| io::Error::other("this user has no XDG_RUNTIME_DIR"));
        let own = place.and_then(|place| AgentDir::open(&place, data_dir));
        Self::new(own.map(Arc::new).map_err(|error| error.to_string().into()))
    }

    fn new(own: Result<Arc<AgentDir>, Arc<str>>) -> Self {
        Self { own, shared: Arc::new(SharedDir::new(SHARED_MEMORY)) }
    }

    /// Creates and returns the directory for a pod's volumes.
    pub(crate) fn create(&self, pod: &str) -> io::Result<PathBuf> {
        let own = self.own.as_ref().map_err(|why| io::Error::other(&**why))?;
        open_private_dir(&own.dir, pod)?;
        Ok(own.path.join(pod))
    }

    /// Like `create`, for volumes that must stay off the disk and need not survive a restart of the agent.
    pub(crate) fn create_for_secrets(&self, pod: &str) -> io::Result<PathBuf> {
        self.create(pod)
            .or_else(|first| self.shared.create(pod).map_err(|second| io::Error::other(format!("{first}; {second}"))))
    }

    /// Returns a path in memory for files of a Job's pod that can be written again, unless they exist at `on_disk`.
    pub(crate) fn create_for_job(&self, pod: &Pod, on_disk: &Path, name: &str) -> Option<PathBuf> {
        job_name(&pod.metadata).filter(|_| !on_disk.exists())?;
        self.create_if_spare(pod, name)
    }

    /// Returns a path in memory for files that belong on the disk. Half of the tmpfs is left to the volumes that must be
    /// there.
    pub(super) fn create_if_spare(&self, pod: &Pod, name: &str) -> Option<PathBuf> {
        let dir = self.create_for_secrets(pod.metadata.uid.as_deref()?).and_then(fs::canonicalize).ok()?;
        let tmpfs = rustix::fs::statvfs(&dir).ok()?;
        (tmpfs.f_bavail >= tmpfs.f_blocks / 2).then(|| dir.join(name))
    }

    /// Returns the path of a pod's volume, if that exists in the agent's directory.
    pub(super) fn find(&self, pod: &Pod, name: &str) -> Option<PathBuf> {
        let path = self.own.as_ref().ok()?.path.join(pod.metadata.uid.as_deref()?).join(name);
        path.exists().then_some(path)
    }

    /// Returns the place for the initial roots of a pod's containers, and removes those of a killed agent.
    pub(crate) fn roots(&self, pod: &Pod) -> Arc<dyn MemoryDir> {
        // What remains is removed with the pod.
        let _ = self.find(pod, ROOTS_DIR).map(|dir| husk_util::remove_tree(&dir));
        Arc::new(Roots { memory: self.clone(), pod: pod.metadata.uid.clone().unwrap_or_default() })
    }

    /// Returns the path for the output of running containers, which survives a restart of the agent.
    pub(crate) fn logs_dir(&self) -> Option<PathBuf> {
        Some(self.own.as_ref().ok()?.path.join(LOGS_DIR))
    }

    /// Returns the available space of the agent's tmpfs.
    pub(crate) fn observe(&self) -> Option<Observation> {
        let tmpfs = rustix::fs::fstatvfs(&self.own.as_ref().ok()?.dir).ok()?;
        Some(Observation { available: tmpfs.f_bavail * tmpfs.f_frsize, capacity: tmpfs.f_blocks * tmpfs.f_frsize })
    }

    /// Removes a pod's directory.
    pub fn remove(&self, pod: &PodUid) {
        self.shared.remove(OsStr::new(&*pod.0));
        if let Ok(own) = &self.own {
            own.remove(OsStr::new(&*pod.0));
        }
    }

    /// Returns the directories of all pods except the given ones.
    pub fn leftovers(&self, used: &HashSet<&OsStr>) -> Vec<PathBuf> {
        let Ok(own) = &self.own else { return Vec::new() };
        let mut left = Vec::new();
        for entry in Dir::read_from(&own.dir).into_iter().flatten().flatten() {
            let name = OsStr::from_bytes(entry.file_name().to_bytes());
            if ![".", "..", LOGS_DIR].map(OsStr::new).contains(&name) && !used.contains(name) {
                left.push(own.path.join(name));
            }
        }
        left
    }
}

/// The place for the initial roots of one pod's containers.
#[derive(Debug)]
struct Roots {
    memory: MemoryVolumes,
    pod: String,
}

impl MemoryDir for Roots {
    fn create(&self) -> io::Result<PathBuf> {
        let dir = self.memory.create_for_secrets(&self.pod)?.join(ROOTS_DIR);
        fs::create_dir_all(&dir)?;
        Ok(dir)
    }
}

impl AgentDir {
    fn open(place: &RuntimeDir, data_dir: &Path) -> io::Result<Self> {
        let failed = |path: &Path| {
            let path = path.display().to_string();
            move |error: io::Error| io::Error::other(format!("{path}: {error}"))
        };
        let runtime = open(CWD, &place.path, place.forbidden_bits).map_err(failed(&place.path))?;
        let mut path = place.path.join(AGENTS_DIR);
        // An administrator may have mounted a tmpfs there, either to limit the size or because there is no other.
        let is_there = rustix::fs::statat(&runtime, AGENTS_DIR, rustix::fs::AtFlags::SYMLINK_NOFOLLOW).is_ok();
        if !is_there && !is_in_memory(&runtime)? {
            return Err(failed(&place.path)(io::Error::other("not a file system in memory")));
        }
        let agents = open_private_dir(&runtime, AGENTS_DIR).map_err(failed(&path))?;
        if !is_in_memory(&agents)? {
            return Err(failed(&path)(io::Error::other("not a file system in memory")));
        }
        let id = id(data_dir).map_err(failed(&data_dir.join(ID_FILE)))?;
        path.push(&id);
        let dir = File::from(open_private_dir(&agents, &id).map_err(failed(&path))?);
        dir.try_lock().map_err(|error| match error {
            TryLockError::WouldBlock => failed(&path)(io::Error::other("another agent uses it")),
            TryLockError::Error(error) => failed(&path)(error),
        })?;
        Ok(Self { path, dir })
    }

    fn remove(&self, name: &OsStr) {
        match remove_tree_in(&self.dir, Path::new(name)) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                let dir = self.path.join(name);
                tracing::warn!(folder = %dir.display(), %error, "can't remove a pod's volumes in memory");
            }
            _ => {}
        }
    }
}

/// Returns the directory below which the agents of this user keep their memory-backed volumes.
pub fn memory_volumes_dir() -> Option<PathBuf> {
    RuntimeDir::for_current_user().map(|dir| dir.path.join(AGENTS_DIR))
}

/// Returns paths that stand for all places of memory-backed volumes and mounted Secrets.
pub fn private_memory_paths() -> impl Iterator<Item = PathBuf> {
    // The directory in `/dev/shm` has a random name, so a pod could reach it only through a parent.
    memory_volumes_dir().into_iter().chain([Path::new(SHARED_MEMORY).join(shared::PREFIX)])
}

impl RuntimeDir {
    /// Returns `/run` for root and `XDG_RUNTIME_DIR` otherwise. The system creates both. `/dev/shm` is not used because
    /// it is world-writable.
    fn for_current_user() -> Option<Self> {
        if rustix::process::geteuid().is_root() {
            return Some(Self { path: "/run".into(), forbidden_bits: Mode::WGRP | Mode::WOTH });
        }
        let path = env::var_os("XDG_RUNTIME_DIR").map(PathBuf::from).filter(|path| path.is_absolute())?;
        Some(Self { path, forbidden_bits: Mode::RWXG | Mode::RWXO })
    }
}

/// Returns the name of the agent's directory. It is random, so that a new data directory never inherits the files of an
/// old one. While it cannot be read or stored, a name is derived from the data directory's inode.
fn id(data_dir: &Path) -> io::Result<String> {
    let derived = |_| fs::metadata(data_dir).map(|dir| Uuid::from_u64_pair(dir.dev(), dir.ino()));
    Ok(stored_id(&data_dir.join(ID_FILE)).or_else(derived)?.to_string())
}

/// Reads the ID, and replaces one that is missing or invalid. An unreadable file is left alone.
fn stored_id(file: &Path) -> io::Result<Uuid> {
    let bytes = match fs::read(file) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
        read => read?,
    };
    // Accept only a UUID, so that the file's content cannot name another path.
    if let Ok(known) = Uuid::try_parse_ascii(bytes.trim_ascii()) {
        return Ok(known);
    }

    let new = Uuid::new_v4();
    fs::write(file, new.to_string())?;
    Ok(new)
}

/// Opens a directory that the current user owns and that has none of the forbidden permission bits.
fn open(parent: impl AsFd, name: impl rustix::path::Arg, forbidden_bits: Mode) -> io::Result<OwnedFd> {
    let dir = rustix::fs::openat(parent, name, DIR_FLAGS, Mode::empty())?;
    let stat = rustix::fs::fstat(&dir)?;
    let is_own = stat.st_uid == rustix::process::geteuid().as_raw();
    match is_own && !Mode::from_raw_mode(stat.st_mode).intersects(forbidden_bits) {
        true => Ok(dir),
        false => Err(io::Error::other("owned by another user, or open to others")),
    }
}

/// Opens a directory that only the current user can access, creating it if needed.
fn open_private_dir(parent: impl AsFd, name: &str) -> io::Result<OwnedFd> {
    match rustix::fs::mkdirat(&parent, name, Mode::RWXU) {
        Err(error) if error != Errno::EXIST => return Err(error.into()),
        _ => {}
    }
    open(parent, name, Mode::RWXG | Mode::RWXO)
}

/// Returns whether an open file is on a tmpfs.
pub(super) fn is_in_memory(file: impl AsFd) -> io::Result<bool> {
    Ok(u32::try_from(rustix::fs::fstatfs(file)?.f_type) == Ok(TMPFS))
}

#[cfg(test)]
mod tests {
    use std::fs::Permissions;
    use std::os::unix::fs::{PermissionsExt as _, chown, symlink};

    use tempfile::TempDir;

    use super::*;

    fn private_in(dir: &Path) -> io::Result<TempDir> {
        tempfile::Builder::new().permissions(Permissions::from_mode(0o700)).tempdir_in(dir)
    }

    /// Returns a directory on a tmpfs and a data directory, or `None` if there is no tmpfs.
    pub(super) fn places() -> Option<(TempDir, TempDir)> {
        let place = private_in(Path::new("/dev/shm")).ok();
        let place = place.filter(|place| is_in_memory(File::open(place.path()).expect("open")).expect("statfs"));
        Some((husk_prerequisites::SHARED_MEMORY.check_some(place)?, tempfile::tempdir().expect("a directory")))
    }

    fn memory(place: &TempDir, data: &TempDir) -> MemoryVolumes {
        let place = RuntimeDir { path: place.path().to_owned(), forbidden_bits: Mode::RWXG | Mode::RWXO };
        MemoryVolumes::at(Some(place), data.path())
    }

    fn refused(memory: &MemoryVolumes) -> String {
        memory.create("u-1").expect_err("refused").to_string()
    }

    #[test]
    fn each_data_dir_has_an_exclusive_directory() {
        let Some((place, data)) = places() else { return };
        let first = memory(&place, &data);
        let own = first.create("u-1").expect("made");
        assert!(own.starts_with(place.path().join(AGENTS_DIR)), "{own:?}");
        fs::write(own.join("kept"), "k").expect("written");
        assert!(refused(&memory(&place, &data)).contains("another agent uses it"));
        let other = tempfile::tempdir().expect("a directory");
        assert_ne!(memory(&place, &other).create("u-1").expect("made"), own);
        drop(first);
        let again = memory(&place, &data).create("u-1").expect("it is free again");
        assert_eq!(fs::read(again.join("kept")).expect("kept"), b"k");
        // The ID file cannot be used to escape.
        fs::write(data.path().join(ID_FILE), "../../outside").expect("written");
        let new = memory(&place, &data).create("u-1").expect("made");
        assert!(new != own && new.starts_with(place.path().join(AGENTS_DIR)) && !new.join("kept").exists(), "{new:?}");
    }

    #[test]
    fn removes_only_stale_pods_without_following_symlinks() {
        let Some((place, data)) = places() else { return };
        let memory = memory(&place, &data);
        let [used, left, removed] = ["u-1", "u-2", "u-3"].map(|pod| memory.create(pod).expect("made"));
        let outside = tempfile::tempdir().expect("a directory");
        fs::write(outside.path().join("kept"), "k").expect("written");
        symlink(outside.path(), left.with_file_name("link")).expect("linked");
        symlink(outside.path(), left.join("link")).expect("linked");
        memory.remove(&PodUid::from("u-3"));
        assert!(used.exists() && left.exists() && !removed.exists());
        memory.leftovers(&HashSet::from([OsStr::new("u-1")])).iter().for_each(|dir| drop(husk_util::remove_tree(dir)));
        assert!(used.exists() && !left.exists());
        assert!(fs::symlink_metadata(left.with_file_name("link")).is_ok(), "a symlink is not a pod directory");
        assert!(outside.path().join("kept").exists());
    }

    #[test]
    fn rejects_insecure_or_planted_directories() {
        let Some((place, data)) = places() else { return };
        let set = |path: &Path, mode| fs::set_permissions(path, Permissions::from_mode(mode)).expect("set");
        set(place.path(), 0o1777);
        assert!(refused(&memory(&place, &data)).contains("open to others"));
        set(place.path(), 0o700);
        // The target of the planted symlink holds files that the sweep would remove.
        let victim = tempfile::tempdir_in(place.path()).expect("a directory");
        let agents = place.path().join(AGENTS_DIR);
        symlink(victim.path(), &agents).expect("linked");
        refused(&memory(&place, &data));
        fs::remove_file(&agents).expect("removed");
        fs::create_dir(&agents).expect("made");
        set(&agents, 0o755);
        assert!(refused(&memory(&place, &data)).contains("open to others"));
        set(&agents, 0o700);
        if husk_prerequisites::ROOT.check(chown(&agents, Some(12345), None).is_ok()) {
            assert!(refused(&memory(&place, &data)).contains("owned by another user"));
            chown(&agents, Some(0), None).expect("given back");
        }
        let id = id(data.path()).expect("written");
        symlink(victim.path(), agents.join(id)).expect("linked");
        fs::create_dir(victim.path().join("u-9")).expect("made");
        let memory = memory(&place, &data);
        refused(&memory);
        memory.leftovers(&HashSet::new()).iter().for_each(|dir| drop(husk_util::remove_tree(dir)));
        assert!(victim.path().join("u-9").exists());
    }

    #[test]
    fn rejects_a_directory_on_disk() {
        // Many distributions keep /tmp in memory, but /var/tmp on a disk.
        let places = [env::temp_dir(), "/var/tmp".into()].into_iter().filter_map(|dir| private_in(&dir).ok());
        let mut on_disk = places.filter(|dir| !is_in_memory(File::open(dir.path()).expect("open")).expect("statfs"));
        let Some(place) = husk_prerequisites::TEMP_DIR_ON_DISK.check_some(on_disk.next()) else { return };
        let data = tempfile::tempdir().expect("a directory");
        assert!(refused(&memory(&place, &data)).contains("not a file system in memory"));
        assert!(!place.path().join(AGENTS_DIR).exists() && !data.path().join(ID_FILE).exists());
        assert!(refused(&MemoryVolumes::at(None, data.path())).contains("XDG_RUNTIME_DIR"));
    }
}
