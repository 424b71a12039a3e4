//! Unpacks single Debian packages of any suite, for tools that rustup does not provide.

mod apt;
mod lock;
mod request;
mod sources;
mod store;

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail};

use self::apt::Apt;
pub(crate) use self::lock::{Lock, REFRESH};
pub(crate) use self::request::{Content, Request};
pub(crate) use self::store::{Deb, fetch, fetch_one, resolve};
pub(crate) use crate::packages::{install, program};
use crate::run::which;

/// The suite whose wasi-libc supports WASI preview 2, and has every function that Rust's standard library calls.
const NEWER_SUITE: &str = "sid";

/// Returns whether this is a Debian-based system with apt.
pub(crate) fn is_debian() -> bool {
    Path::new("/etc/debian_version").exists() && which("apt-get").is_some()
}

/// Unpacks wasi-libc from a newer suite, without installing it, and returns the directory that has a
/// subdirectory of libraries for each target.
pub(crate) fn newer_wasi_libc(scratch: &Path) -> Result<PathBuf> {
    eprintln!("setup: fetching a newer wasi-libc ({NEWER_SUITE}; unpacked into the cache, not installed)");
    let apt = Apt::new(scratch, &sources::list(NEWER_SUITE, "main")?, None)?;
    let unpacked = scratch.join("unpacked");
    apt.unpack("wasi-libc", &unpacked)?;
    Ok(unpacked.join("usr/lib"))
}

/// Atomically unpacks a package into a directory, without installing it. `suite` defaults to the host's.
pub(crate) fn unpack(package: &str, suite: Option<&str>, component: &str, into: &Path) -> Result<()> {
    if !is_debian() {
        bail!("this is not a Debian-based system");
    }
    let suite = suite.map(str::to_owned).or_else(sources::host_suite).context("/etc/os-release names no suite")?;
    let scratch = into.with_extension(format!("new-{}", std::process::id()));
    let outcome = (|| {
        fs::create_dir_all(&scratch)?;
        let (lists, files) = (scratch.join("apt"), scratch.join("files"));
        Apt::new(&lists, &sources::list(&suite, component)?, None)?.unpack(package, &files)?;
        if into.exists() {
            fs::remove_dir_all(into)?;
        }
        Ok(fs::rename(files, into)?)
    })();
    let _ = fs::remove_dir_all(&scratch);
    outcome
}

/// Returns whether this machine can fetch the packages of a board image from Debian's archive.
pub(crate) fn has_archive() -> bool {
    which("apt-get").is_some() && which("dpkg-deb").is_some() && sources::Mirrors::find().is_ok()
}

/// Returns the name of the host's distribution, such as `debian` or `ubuntu`.
pub(crate) fn host_distribution() -> Option<String> {
    sources::os_release("ID")
}

/// Returns the value of a field in a paragraph of `Field: value` lines.
fn field<'a>(paragraph: &'a str, name: &str) -> Option<&'a str> {
    paragraph.lines().find_map(|line| Some(line.strip_prefix(name)?.strip_prefix(':')?.trim()))
}
