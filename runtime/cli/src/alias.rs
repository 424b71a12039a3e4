//! `--image`: what the name of an image means.

use std::path::PathBuf;

/// `NAME=PATH` of an image.
pub(crate) fn parse(text: &str) -> Result<(String, PathBuf), String> {
    match text.split_once('=') {
        Some((name, path)) if !name.is_empty() && !path.is_empty() => Ok((name.into(), path.into())),
        _ => Err("write NAME=PATH, as in redis=./redis.wasm".into()),
    }
}
