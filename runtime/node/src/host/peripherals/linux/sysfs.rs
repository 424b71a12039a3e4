//! Access to sysfs attributes, which are files that hold one value each.

use std::fs::File;
use std::io::{Read as _, Write as _};
use std::path::Path;
use std::str::FromStr;

use super::with_path;

/// Maximum length of a value.
const MAX_BYTES: u64 = 64;

/// Reads and parses an attribute.
pub(super) fn read<T: FromStr>(path: &Path) -> Result<T, String> {
    let failed = with_path(path);
    let mut text = String::new();
    let file = File::open(path).and_then(|file| file.take(MAX_BYTES).read_to_string(&mut text));
    file.map_err(|error| failed(error.to_string()))?;
    text.trim().parse().map_err(|_| failed(format!("unexpected value `{}`", text.trim())))
}

/// Writes an attribute.
pub(super) fn write(path: &Path, value: impl std::fmt::Display) -> Result<(), String> {
    let failed = with_path(path);
    // Use a single write, because the kernel treats each write as a complete value.
    let text = value.to_string();
    let mut file = File::options().write(true).truncate(true).open(path).map_err(&failed)?;
    file.write_all(text.as_bytes()).map_err(&failed)
}
