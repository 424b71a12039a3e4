//! The `--image` flag, which maps an image name to a path.

use std::path::PathBuf;

/// Parses a `NAME=PATH` image alias.
pub(crate) fn parse(text: &str) -> Result<(String, PathBuf), String> {
    match text.split_once('=') {
        Some((name, path)) if !name.is_empty() && !path.is_empty() => Ok((name.into(), path.into())),
        _ => Err("expected NAME=PATH, such as redis=./redis.wasm".into()),
    }
}
