//! The directory in which the commands of a workstation keep compiled code.

use std::path::PathBuf;

/// Environment variable that selects another directory.
pub(crate) const VARIABLE: &str = "HUSK_CACHE";

/// Returns the directory in the user's cache, if the user has one.
pub(crate) fn default_cache_dir() -> Option<PathBuf> {
    let dir = |name| std::env::var_os(name).map(PathBuf::from).filter(|path| path.is_absolute());
    let cache = dir("XDG_CACHE_HOME").or_else(|| dir("HOME").map(|home| home.join(".cache")));
    cache.map(|cache| cache.join("husk/modules"))
}
