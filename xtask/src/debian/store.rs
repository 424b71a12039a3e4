//! Downloads the locked packages into a cache that is keyed by version, and verifies them.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{Mutex, PoisonError};
use std::{env, io};

use anyhow::{Context, Result, bail, ensure};
use sha2::{Digest as _, Sha256};

use super::apt::Apt;
use super::lock::{Lock, Package, REFRESH};
use super::request::Request;
use super::sources::{BACKPORTS, Mirrors};
use crate::run::{cache_dir, output, run, which};

/// The environment variable that selects [`Superseded::Fail`].
const LOCKED: &str = "HUSK_DEBIAN_LOCKED";

/// The action to take when Debian has removed a locked version.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Superseded {
    UseNewest,
    Fail,
}

/// A verified package in the cache.
#[derive(Clone, Debug)]
pub(crate) struct Deb {
    pub(crate) package: Package,
    pub(crate) suite: String,
    file: PathBuf,
}

impl Deb {
    /// Unpacks the package into a directory.
    pub(crate) fn unpack(&self, into: &Path) -> Result<()> {
        run(Command::new("dpkg-deb").arg("-x").arg(&self.file).arg(into))
    }

    /// Returns a field of the package's control file, or an empty string if it has none.
    pub(crate) fn field(&self, name: &str) -> Result<String> {
        output(Command::new("dpkg-deb").arg("--field").arg(&self.file).arg(name))
    }

    /// Returns the directory with the package's files, which is unpacked on first use.
    pub(crate) fn files(&self) -> Result<PathBuf> {
        self.derive("files", |new, _| self.unpack(new))
    }

    /// Returns a cached directory that belongs to this version of the package. If it is missing, `fill` receives an
    /// empty directory, and the path that this directory gets afterwards.
    pub(crate) fn derive(&self, name: &str, fill: impl FnOnce(&Path, &Path) -> Result<()>) -> Result<PathBuf> {
        let dir = self.file.with_file_name(name);
        let _guard = lock_file(&dir.with_added_extension("lock"))?;
        if !dir.is_dir() {
            let new = dir.with_added_extension("new");
            let _ = fs::remove_dir_all(&new);
            fs::create_dir(&new)?;
            fill(&new, &dir)?;
            fs::rename(&new, &dir)?;
        }
        Ok(dir)
    }
}

/// Returns the locked packages of a request, in the order of the lock file. Needs no network if they are cached.
pub(crate) fn fetch(request: &Request) -> Result<Vec<Deb>> {
    // All steps of a build must get the same versions, even if the archive changes meanwhile.
    static FETCHED: Mutex<BTreeMap<String, Vec<Deb>>> = Mutex::new(BTreeMap::new());
    let mut fetched = FETCHED.lock().unwrap_or_else(PoisonError::into_inner);
    if let Some(debs) = fetched.get(&request.key()) {
        return Ok(debs.clone());
    }

    let superseded = match env::var(LOCKED).as_deref() {
        Err(_) | Ok("" | "0") => Superseded::UseNewest,
        Ok("1") => Superseded::Fail,
        Ok(other) => bail!("{LOCKED} is {other:?}; set it to 1 or 0, or leave it unset"),
    };
    let debs = Store::open_default()?.fetch(request, &Lock::read(&Lock::path())?, superseded)?;
    fetched.insert(request.key(), debs.clone());
    Ok(debs)
}

/// Returns the locked package of a request for a single package.
pub(crate) fn fetch_one(request: &Request) -> Result<Deb> {
    fetch(request)?.into_iter().next().with_context(|| format!("[{}] is empty; run `{REFRESH}`", request.key()))
}

/// Returns a lock with the newest versions in the archive.
pub(crate) fn resolve(requests: &[Request]) -> Result<Lock> {
    Store::open_default()?.resolve(requests)
}

/// Exclusive access to the cache of packages and package lists.
pub(super) struct Store {
    dir: PathBuf,
    /// Found on first use, because a build from the cache needs no mirror.
    mirrors: Option<Mirrors>,
    lists: BTreeMap<String, Apt>,
    _guard: File,
}

impl Store {
    fn open_default() -> Result<Self> {
        Self::open(cache_dir()?.join("debian"), None)
    }

    fn open(dir: PathBuf, mirrors: Option<Mirrors>) -> Result<Self> {
        fs::create_dir_all(&dir).with_context(|| format!("cannot create {}", dir.display()))?;
        Ok(Self { _guard: lock_file(&dir.join("lock"))?, dir, mirrors, lists: BTreeMap::new() })
    }

    /// Returns the current package lists of a suite and its security updates.
    pub(super) fn apt(&mut self, suite: &str, architecture: &str) -> Result<&Apt> {
        let entry = match self.lists.entry(format!("{suite}-{architecture}")) {
            Entry::Occupied(entry) => return Ok(entry.into_mut()),
            Entry::Vacant(entry) => entry,
        };

        ensure!(which("apt-get").is_some(), "board images are made of Debian packages; install apt and dpkg");
        let mirrors = self.mirrors.take().map_or_else(Mirrors::find, Ok)?;
        let sources = self.mirrors.insert(mirrors).list(suite);
        let mut apt = Apt::new(&self.dir.join("lists").join(entry.key()), &sources, Some(architecture))?;
        if suite.ends_with(BACKPORTS) {
            apt.prefer(suite);
        }
        Ok(entry.insert(apt))
    }

    fn resolve(&mut self, requests: &[Request]) -> Result<Lock> {
        let mut lock = Lock::default();
        for request in requests {
            if let Entry::Vacant(entry) = lock.0.entry(request.key()) {
                entry.insert(request.resolve(self)?);
            }
        }
        Ok(lock)
    }

    fn fetch(&mut self, request: &Request, lock: &Lock, superseded: Superseded) -> Result<Vec<Deb>> {
        let key = request.key();
        let locked =
            lock.0.get(&key).with_context(|| format!("debian.lock has no section [{key}]; run `{REFRESH}`"))?;

        let mut packages = locked.clone();
        if let Some(Package { name, version, .. }) = self.first_removed(request, locked)? {
            let cause = format!("{name} {version} of debian.lock is no longer in Debian's archive");
            ensure!(superseded == Superseded::UseNewest, "{cause}, and {LOCKED} is set; run `{REFRESH}`");

            // The whole set is replaced, because a kernel and its headers must match.
            packages = request.resolve(self)?;
            let new = packages.iter().filter(|package| !locked.contains(package));
            let new: Vec<_> = new.map(|package| format!("{} {}", package.name, package.version)).collect();
            eprintln!("warning: {cause}; using {}. Run `{REFRESH}` and commit the result.", new.join(", "));
        }

        packages.into_iter().map(|package| self.download(request, package)).collect()
    }

    /// Returns the first package that is neither in the cache nor in the archive.
    fn first_removed<'a>(&mut self, request: &Request, packages: &'a [Package]) -> Result<Option<&'a Package>> {
        for package in packages {
            if !self.path(package).is_file() && !self.apt_for(request, package)?.has(package)? {
                return Ok(Some(package));
            }
        }
        Ok(None)
    }

    fn download(&mut self, request: &Request, package: Package) -> Result<Deb> {
        let Package { name, version, architecture, sha256: expected, .. } = &package;
        let file = self.path(&package);
        // A damaged file in the cache is downloaded again.
        if !sha256(&file).is_ok_and(|actual| actual == *expected) {
            eprintln!("boards: fetching {name} {version} for {architecture}");
            let downloaded = self.apt_for(request, &package)?.download(&format!("{name}={version}"))?;
            let actual = sha256(&downloaded)?;
            ensure!(
                actual == *expected,
                "{name} {version} has the SHA-256 {actual}, but debian.lock has {expected}; Debian never changes a \
                 published version, so check the mirror and the history of debian.lock"
            );

            fs::create_dir_all(file.with_file_name(""))?;
            fs::rename(downloaded, &file)?;
        }
        Ok(Deb { package, suite: request.suite.clone(), file })
    }

    fn apt_for(&mut self, request: &Request, package: &Package) -> Result<&Apt> {
        let architecture = if package.architecture == "all" { &request.architecture } else { &package.architecture };
        self.apt(&request.suite, architecture)
    }

    fn path(&self, Package { name, version, architecture, .. }: &Package) -> PathBuf {
        // `make` cannot use a path with the colon of an epoch.
        self.dir.join(format!("{name}_{}_{architecture}", version.replace(':', "_"))).join("package.deb")
    }
}

/// Returns the SHA-256 of a file, in hexadecimal.
fn sha256(path: &Path) -> Result<String> {
    let mut hash = Sha256::new();
    io::copy(&mut File::open(path)?, &mut hash)?;
    Ok(format!("{:x}", hash.finalize()))
}

/// Waits for an exclusive lock, which other threads and processes respect until the file is closed.
fn lock_file(path: &Path) -> Result<File> {
    let file = File::create(path).with_context(|| format!("cannot create {}", path.display()))?;
    file.lock().with_context(|| format!("cannot lock {}", path.display()))?;
    Ok(file)
}

#[cfg(test)]
mod tests;
