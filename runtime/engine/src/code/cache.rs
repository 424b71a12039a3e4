//! On-disk cache of compiled code.
//!
//! A file's name consists of the module's SHA-256, the engine's cache key and the file's own SHA-256. The last is
//! verified before the file is used, so a file that is corrupt or was truncated by a power failure is recompiled.
//!
//! Native code runs without further checks, so the directory is used only if the agent's user owns it and no other user
//! has access.
//!
//! The systems in both slots of a board share the directory. Each module therefore keeps its code for one other engine,
//! the most recently used. Above the size limit, the least recently used files are removed, except those of the modules
//! that are needed.

use std::cmp::Reverse;
use std::collections::{BTreeSet, HashMap, HashSet};
use std::ffi::OsStr;
use std::fs::{self, File};
use std::io::{self, Read as _};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, SystemTime};

use husk_util::{Durability, FileMode, Replacement, hex};
use rustix::fs::{Mode, OFlags, XattrFlags};

use crate::code::image::PrecompiledCode;
use crate::code::sha256::Sha256;
use husk_util::{Shortage, is_disk_fault};

/// Directory mode that grants access to the owner only.
const PRIVATE: u32 = 0o700;
/// The extended attribute of a code file that holds the path of its module.
const SOURCE_ATTRIBUTE: &str = "user.husk.source";
/// `PATH_MAX` of Linux.
const MAX_PATH: usize = 4096;
/// Age from which an unfinished file counts as abandoned by its writer.
const MAX_WRITE_TIME: Duration = Duration::from_secs(600);

/// Returns the keys of the modules whose code must stay, or `None` if they are unknown. It may read the disk, so it is
/// called only before a removal.
pub(crate) type Needed<'a> = &'a dyn Fn() -> Option<HashSet<[u8; 32]>>;

/// A cache directory for compiled code.
#[derive(Debug)]
pub(crate) struct Cache {
    directory: PathBuf,
    /// Maximum total size of the cache, in bytes.
    limit: u64,
    /// The engine's cache key, in hexadecimal.
    compatibility: String,
    /// The latest use of each module by this engine. A file's time has only the first, to spare the disk.
    used: Mutex<HashMap<[u8; 32], SystemTime>>,
}

/// Selects cached code for removal. Each variant includes the preceding ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[cfg_attr(not(target_os = "linux"), expect(unreachable_pub, reason = "only a Linux node exports it"))]
pub enum StaleCode {
    /// Code whose module no longer exists.
    Orphaned,
    /// Code whose module is unknown, or was modified later.
    Outdated,
    /// Any code.
    Unused,
}

impl StaleCode {
    fn includes(self, cached: &Path) -> bool {
        if self == Self::Unused {
            return true;
        }

        let modified = |path: &Path| fs::metadata(path)?.modified();
        match source(cached).map(|module| modified(&module)) {
            Some(Err(error)) => error.kind() == io::ErrorKind::NotFound,
            Some(Ok(module)) => self == Self::Outdated && modified(cached).is_ok_and(|code| module > code),
            None => self == Self::Outdated,
        }
    }
}

/// Error returned when a directory cannot be used as the cache.
#[derive(Debug, thiserror::Error)]
pub(crate) enum CacheError {
    #[error("{path}: {cause}")]
    Io { path: PathBuf, cause: io::Error },
    #[error(
        "{path}: accessible to or owned by another user; the code cache must be owned by this user and have mode 0700"
    )]
    NotPrivate { path: PathBuf },
}

impl Cache {
    /// Opens the cache directory, creating it if needed. `compatibility` identifies the engine configuration that the
    /// code is valid for.
    pub(crate) fn open(directory: &Path, limit: u64, compatibility: String) -> Result<Self, CacheError> {
        let cache = Self { directory: directory.to_path_buf(), limit, compatibility, used: Mutex::default() };
        match cache.ensure_directory() {
            // Code stays in memory until the disk can create the directory.
            Err(CacheError::Io { cause, .. }) if Shortage::from_error(&cause).is_some() || is_disk_fault(&cause) => {
                Ok(cache)
            }
            ensured => ensured.map(|()| cache),
        }
    }

    /// Creates the directory if it is missing, and checks that it is private.
    fn ensure_directory(&self) -> Result<(), CacheError> {
        let directory = self.directory.as_path();
        let failed = |cause| CacheError::Io { path: directory.to_path_buf(), cause };
        fs::DirBuilder::new().recursive(true).mode(PRIVATE).create(directory).map_err(failed)?;
        if !is_private(&fs::metadata(directory).map_err(failed)?) {
            return Err(CacheError::NotPrivate { path: directory.to_path_buf() });
        }
        Ok(())
    }

    /// Returns the path of a module's compiled code, if it is cached and intact.
    pub(crate) fn load(&self, module: &[u8; 32]) -> Option<PathBuf> {
        self.ensure_directory().ok()?;
        let prefix = self.prefix(module);
        for entry in fs::read_dir(&self.directory).ok()?.flatten() {
            let name = entry.file_name();
            let Some(digest) = name.to_str().and_then(|name| name.strip_prefix(&prefix)?.strip_suffix(SUFFIX)) else {
                continue;
            };
            match check(&entry.path(), digest, is_private) {
                Ok(()) => {
                    self.record_use(module, &entry.path());
                    return Some(entry.path());
                }
                // The file may be intact. If the module is compiled meanwhile, its code replaces it.
                Err(error) if Shortage::from_error(&error).is_some() || is_disk_fault(&error) => {}
                Err(error) => {
                    tracing::warn!("{}: cached code rejected ({error}); recompiling", entry.path().display());
                    let _ = fs::remove_file(entry.path());
                }
            }
        }
        None
    }

    /// Records the use of a module in memory, and returns the time of the previous one.
    pub(crate) fn note_use(&self, module: &[u8; 32]) -> Option<SystemTime> {
        self.used.lock().unwrap_or_else(PoisonError::into_inner).insert(*module, SystemTime::now())
    }

    /// Records the use of a module for `prune`, and the first one on the disk too.
    fn record_use(&self, module: &[u8; 32], path: &Path) {
        if self.note_use(module).is_none() {
            // If this fails, the time of writing is used instead.
            let _ = File::open(path).and_then(|file| file.set_modified(SystemTime::now()));
        }
    }

    /// Records the path of the module that a cached file was compiled from, so that an update can compile it again.
    pub(crate) fn record_source(cached: &Path, module: &Path) {
        let Ok(module) = std::path::absolute(module) else { return };
        if source(cached).as_ref() != Some(&module) {
            // Without the attribute, the new system compiles the module when it needs it.
            let _ = rustix::fs::setxattr(cached, SOURCE_ATTRIBUTE, module.as_os_str().as_bytes(), XattrFlags::empty());
        }
    }

    /// Returns the recorded paths of the modules that have code for this engine.
    pub(crate) fn sources(&self) -> BTreeSet<PathBuf> {
        let is_own = |entry: &fs::DirEntry| {
            let name = entry.file_name();
            let kind = CacheFile::from_name(name.to_str().unwrap_or_default());
            matches!(kind, Some(CacheFile::Code { compatibility, .. }) if compatibility == self.compatibility)
        };
        let entries = fs::read_dir(&self.directory).into_iter().flatten().flatten();
        entries.filter(is_own).filter_map(|entry| source(&entry.path())).collect()
    }

    /// Returns whether the cache has a file for the module, without verifying it.
    pub(crate) fn contains(&self, module: &[u8; 32]) -> bool {
        let prefix = self.prefix(module);
        let mut entries = fs::read_dir(&self.directory).into_iter().flatten().flatten();
        entries.any(|entry| entry.file_name().to_str().is_some_and(|name| name.starts_with(&prefix)))
    }

    /// Stores a module's compiled code atomically and returns its path. The caller then calls [`prune`](Self::prune).
    pub(crate) fn store(&self, module: &[u8; 32], code: &[u8]) -> io::Result<PathBuf> {
        static ATTEMPTS: AtomicU64 = AtomicU64::new(0);
        self.ensure_directory().map_err(io::Error::other)?;
        let attempt = ATTEMPTS.fetch_add(1, Ordering::Relaxed);
        let unfinished = self.directory.join(format!(".{}-{attempt}{UNFINISHED}", std::process::id()));
        let name = format!("{}{}{SUFFIX}", self.prefix(module), hex(&Sha256::digest(code)));
        let path = self.directory.join(&name);
        Replacement::new(&path, FileMode::PRIVATE, Durability::OldOrNew).via(unfinished).write(code)?;
        Ok(path)
    }

    /// Removes the code of superseded engines, and unneeded code beyond the size limit. Returns the bytes freed.
    ///
    /// The newest file stays in any case. That is the `stored` one, even if the clock has been set back.
    pub(crate) fn prune(&self, stored: Option<&Path>, needed: Needed<'_>) -> u64 {
        let used = self.used.lock().unwrap_or_else(PoisonError::into_inner);
        let uses = Vec::from_iter(used.iter().map(|(module, at)| (hex(module), *at)));
        drop(used);

        let mut files = Vec::new();
        for entry in fs::read_dir(&self.directory).into_iter().flatten().flatten() {
            let name = entry.file_name().to_string_lossy().into_owned();
            let Some(metadata) = CacheFile::from_name(&name).and_then(|_| entry.metadata().ok()) else { continue };
            let modified = metadata.modified().unwrap_or(SystemTime::UNIX_EPOCH);
            let last_used = uses.iter().find(|(module, _)| name.starts_with(module)).map_or(modified, |(_, at)| *at);
            files.push((
                (stored == Some(entry.path().as_path()), last_used.max(modified), modified),
                metadata.len(),
                name,
            ));
        }
        files.sort_by_key(|(latest, ..)| Reverse(*latest));

        let mut freed = 0;
        let remove = |name: &str, bytes: u64| fs::remove_file(self.directory.join(name)).map_or(0, |()| bytes);
        let mut with_other_engine = HashSet::new();
        let mut code = Vec::new();
        for ((.., modified), bytes, name) in &files {
            match CacheFile::from_name(name) {
                Some(CacheFile::Code { module, compatibility }) => {
                    match compatibility == self.compatibility || with_other_engine.insert(module) {
                        true => code.push((module, name, *bytes)),
                        false => freed += remove(name, *bytes),
                    }
                }
                _ if modified.elapsed().is_ok_and(|age| age < MAX_WRITE_TIME) => {}
                _ => freed += remove(name, *bytes),
            }
        }

        let mut total: u64 = code.iter().map(|(.., bytes)| bytes).sum();
        let Some(needed) = (total > self.limit).then(needed).flatten().map(names) else { return freed };
        for (module, name, bytes) in code.into_iter().skip(1).rev() {
            if total > self.limit && !needed.contains(module) {
                total -= bytes;
                freed += remove(name, bytes);
            }
        }
        freed
    }

    /// Removes stale code for any engine, except that of the `needed` modules. Returns the bytes freed.
    pub(crate) fn clear(&self, stale: StaleCode, needed: Needed<'_>) -> u64 {
        let needed = std::cell::LazyCell::new(|| needed().map(names));
        let mut freed = 0;
        for entry in fs::read_dir(&self.directory).into_iter().flatten().flatten() {
            let name = entry.file_name();
            let name = name.to_str().unwrap_or_default();
            let Some(CacheFile::Code { module, .. }) = CacheFile::from_name(name) else { continue };
            if !stale.includes(&entry.path()) || needed.as_ref().is_none_or(|needed| needed.contains(module)) {
                continue;
            }
            let bytes = entry.metadata().map_or(0, |metadata| metadata.len());
            freed += fs::remove_file(entry.path()).map_or(0, |()| bytes);
        }
        freed
    }

    /// Removes a module's cached code for this engine.
    pub(crate) fn remove(&self, module: &[u8; 32]) {
        let prefix = self.prefix(module);
        for entry in fs::read_dir(&self.directory).into_iter().flatten().flatten() {
            if entry.file_name().to_str().is_some_and(|name| name.starts_with(&prefix)) {
                let _ = fs::remove_file(entry.path());
            }
        }
    }

    fn prefix(&self, module: &[u8; 32]) -> String {
        format!("{}-{}-", hex(module), self.compatibility)
    }
}

const SUFFIX: &str = ".cwasm";
const UNFINISHED: &str = ".tmp";

/// Kind of a cache file, determined by its name. Files with other names do not belong to the cache.
enum CacheFile<'a> {
    Code {
        module: &'a str,
        compatibility: &'a str,
    },
    /// A file that is being written, or was left behind by a process that died.
    Unfinished,
}

impl<'a> CacheFile<'a> {
    fn from_name(name: &'a str) -> Option<Self> {
        if name.starts_with('.') && name.ends_with(UNFINISHED) {
            return Some(Self::Unfinished);
        }
        let mut parts = name.strip_suffix(SUFFIX)?.split('-');
        match (parts.next(), parts.next(), parts.next(), parts.next()) {
            (Some(module), Some(compatibility), Some(_), None) => Some(Self::Code { module, compatibility }),
            _ => None,
        }
    }
}

/// Returns the keys of modules as they appear in file names.
fn names(modules: HashSet<[u8; 32]>) -> HashSet<String> {
    modules.iter().map(|module| hex(module)).collect()
}

/// Returns the path that [`Cache::record_source`] has recorded for a file.
fn source(cached: &Path) -> Option<PathBuf> {
    let mut value = vec![0; MAX_PATH];
    let length = rustix::fs::getxattr(cached, SOURCE_ATTRIBUTE, &mut value[..]).ok()?;
    Some(OsStr::from_bytes(&value[..length]).into())
}

/// Returns whether the current user owns the file and no other user has access.
fn is_private(metadata: &fs::Metadata) -> bool {
    metadata.uid() == rustix::process::geteuid().as_raw() && metadata.mode() & 0o077 == 0
}

/// Returns whether only the current user and root can have written the file.
fn is_protected(metadata: &fs::Metadata) -> bool {
    let owner = metadata.uid();
    (owner == rustix::process::geteuid().as_raw() || owner == 0) && metadata.mode() & 0o022 == 0
}

/// Verifies that an image's precompiled code has not changed since it was trusted.
pub(crate) fn check_precompiled(code: &PrecompiledCode) -> io::Result<()> {
    check(&code.path, &hex(&code.digest), is_protected)
}

/// Verifies a file's digest and marks it as recently used. A file that another user owns or can write is rejected
/// whatever its digest, because it may not have been compiled here.
fn check(path: &Path, digest: &str, is_ours: fn(&fs::Metadata) -> bool) -> io::Result<()> {
    let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
    let mut file = File::from(rustix::fs::open(path, flags, Mode::empty())?);
    let metadata = file.metadata()?;
    if !metadata.is_file() || !is_ours(&metadata) {
        return Err(io::Error::new(io::ErrorKind::PermissionDenied, "writable or owned by another user"));
    }
    let mut hash = Sha256::default();
    let mut buffer = vec![0; 64 * 1024];
    loop {
        match file.read(&mut buffer)? {
            0 => break,
            read => hash.update(&buffer[..read]),
        }
    }
    if hex(&hash.finalize()) != digest {
        return Err(io::Error::new(io::ErrorKind::InvalidData, "digest mismatch"));
    }
    Ok(())
}
