//! The root certificates of a board, for image pulls and for the `https` requests of guests.

use std::fs;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use husk_card::Archive;

use super::{Board, packages};
use crate::debian::{self, Content, Request};

/// The Debian package with Mozilla's root certificates.
const PACKAGE: &str = "ca-certificates";
/// Path of the bundle in the image, at which `rustls-native-certs` finds it.
const BUNDLE: &str = "etc/ssl/certs/ca-certificates.crt";

/// Returns the request for a board's root certificates.
pub(super) fn request(board: &Board) -> Request {
    packages::request(board, Content::Package(PACKAGE.into()))
}

/// Adds the root certificates to an image.
///
/// They come from the package, because the workstation's own bundle may contain private authorities.
pub(super) fn add(archive: &mut Archive, board: &Board) -> Result<()> {
    let package = debian::fetch_one(&request(board))?.files()?;
    archive.file(BUNDLE, 0o644, concatenate(&package.join("usr/share/ca-certificates/mozilla"))?.into_bytes());
    Ok(())
}

/// Returns the PEM files of a directory as one text, in the order of their names.
fn concatenate(dir: &Path) -> Result<String> {
    let entries = dir.read_dir().with_context(|| format!("{}", dir.display()))?;
    let mut paths = entries.map(|entry| Ok(entry?.path())).collect::<Result<Vec<_>>>()?;
    ensure!(!paths.is_empty(), "{}: contains no certificates; check whether Debian has moved them", dir.display());
    paths.sort();
    paths.iter().map(|path| Ok(format!("{}\n", read(path)?.trim_end()))).collect()
}

fn read(path: &Path) -> Result<String> {
    fs::read_to_string(path).with_context(|| format!("{}", path.display()))
}
