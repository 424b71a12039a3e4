//! Finds the installed versions of `kubectl`.

use std::path::{Path, PathBuf};
use std::process::Command;

use crate::KUBECTL;
use crate::programs::{on_path, unpacked};

/// First minor version that uses WebSocket for `exec` and `attach` by default.
const WEBSOCKET_MINOR: u32 = 30;
/// Oldest minor version that the tests are run with.
const OLDEST_MINOR: u32 = 27;

/// Returns every installed version, oldest first, or reports the current test as skipped and returns none.
#[track_caller]
pub fn all() -> Vec<PathBuf> {
    at_least(OLDEST_MINOR)
}

/// Returns the versions that use WebSocket, oldest first, or reports the current test as skipped and returns none.
#[track_caller]
pub fn with_websockets() -> Vec<PathBuf> {
    at_least(WEBSOCKET_MINOR)
}

/// Returns the oldest and the newest version that use WebSocket, or reports the current test as skipped and returns
/// none.
#[track_caller]
pub fn oldest_and_newest() -> Vec<PathBuf> {
    let mut versions = with_websockets();
    if versions.len() > 2 {
        versions.drain(1..versions.len() - 1);
    }
    versions
}

/// Returns the newest version, or reports the current test as skipped.
#[track_caller]
pub fn newest() -> Option<PathBuf> {
    with_websockets().pop()
}

/// Returns whether [`newest`] would find a version. Reports no skip.
pub fn is_installed() -> bool {
    installed().iter().any(|(minor, _)| *minor >= WEBSOCKET_MINOR)
}

#[track_caller]
fn at_least(oldest: u32) -> Vec<PathBuf> {
    let usable = installed().into_iter().filter(|(minor, _)| *minor >= oldest);
    let programs: Vec<PathBuf> = usable.map(|(_, program)| program).collect();
    KUBECTL.check(!programs.is_empty());
    programs
}

/// Returns the minor version and the path of each `kubectl`, oldest first.
fn installed() -> Vec<(u32, PathBuf)> {
    let found = [on_path("kubectl"), unpacked("kubectl")].into_iter().flatten();
    let mut all: Vec<_> = found.flat_map(|program| versions(&program)).collect();
    all.sort();
    all.dedup_by_key(|(minor, _)| *minor);
    all
}

/// Google Cloud's `kubectl` only dispatches to the programs `kubectl.1.N` in its directory, so those are used directly.
fn versions(program: &Path) -> Vec<(u32, PathBuf)> {
    let resolved = program.canonicalize().ok();
    let entries = resolved.as_deref().and_then(Path::parent).and_then(|dir| dir.read_dir().ok());
    let siblings: Vec<_> = (entries.into_iter().flatten().flatten())
        .filter_map(|entry| Some((entry.file_name().to_str()?.strip_prefix("kubectl.1.")?.parse().ok()?, entry.path())))
        .collect();
    if siblings.is_empty() {
        Vec::from_iter(minor_version(program).map(|minor| (minor, program.into())))
    } else {
        siblings
    }
}

fn minor_version(program: &Path) -> Option<u32> {
    let output = Command::new(program).args(["version", "--client"]).output().ok()?;
    String::from_utf8_lossy(&output.stdout).split_once("v1.")?.1.split('.').next()?.parse().ok()
}
