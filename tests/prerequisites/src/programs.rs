//! Finds the programs that tests start.

use std::env;
use std::path::PathBuf;

/// Returns Husk's cache directory, `$XDG_CACHE_HOME/husk` or `~/.cache/husk`.
pub fn cache_dir() -> Option<PathBuf> {
    let configured = env::var_os("XDG_CACHE_HOME").map(PathBuf::from).filter(|dir| dir.is_absolute());
    Some(configured.or_else(|| Some(env::home_dir()?.join(".cache")))?.join("husk"))
}

/// Returns the program from `PATH` or `sbin`, or else the copy that `cargo xtask setup` unpacked into the cache.
pub fn find_program(name: &str) -> Option<PathBuf> {
    let in_sbin =
        || ["/usr/sbin", "/sbin"].into_iter().map(|dir| PathBuf::from(dir).join(name)).find(|file| file.is_file());
    on_path(name).or_else(in_sbin).or_else(|| unpacked(name))
}

/// Returns the path of `docker-registry`, or reports the current test as skipped.
#[track_caller]
pub fn registry() -> Option<PathBuf> {
    crate::REGISTRY.check_some(find_program("docker-registry"))
}

pub(crate) fn on_path(name: &str) -> Option<PathBuf> {
    env::split_paths(&env::var_os("PATH")?).map(|dir| dir.join(name)).find(|file| file.is_file())
}

pub(crate) fn unpacked(name: &str) -> Option<PathBuf> {
    let package = cache_dir()?.join(name);
    ["usr/bin", "usr/sbin"].into_iter().map(|dir| package.join(dir).join(name)).find(|file| file.is_file())
}
