//! Programs from Debian packages for a board's architecture.

use std::fs;
use std::path::PathBuf;

use anyhow::{Context, Result};
use husk_card::Archive;

use super::{Board, packages};
use crate::debian::{self, Content, Request};

/// Adds `e2fsck`, with which init repairs the data partition.
pub(super) fn add_e2fsck(archive: &mut Archive, board: &Board) -> Result<()> {
    let package = debian::fetch_one(&request(board))?.files()?;
    let read = |path: PathBuf| fs::read(&path).with_context(|| format!("{}", path.display()));
    // Debian 13 has moved the program.
    let directory = if package.join("usr/sbin").is_dir() { "usr/sbin" } else { "sbin" };
    archive.file("sbin/e2fsck", 0o755, read(package.join(directory).join("e2fsck.static"))?);
    Ok(())
}

/// Returns the request for a board's `e2fsck`.
pub(super) fn request(board: &Board) -> Request {
    packages::request(board, Content::Package("e2fsck-static".into()))
}
