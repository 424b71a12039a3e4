//! Programs from Debian packages for a board's architecture.

use std::fs;
use std::path::PathBuf;

use anyhow::{Context, Result};

use super::Board;
use super::cpio::Archive;
use crate::debian::Apt;
use crate::run::cache_dir;

/// Adds `e2fsck`, with which init repairs the data partition, and its licence.
pub(super) fn add_e2fsck(archive: &mut Archive, board: &Board) -> Result<()> {
    const COPYRIGHT: &str = "usr/share/doc/e2fsck-static/copyright";
    let package = fetch(board, "e2fsck-static")?;
    let read = |path: PathBuf| fs::read(&path).with_context(|| format!("{}", path.display()));
    // Debian 13 has moved the program.
    let directory = if package.join("usr/sbin").is_dir() { "usr/sbin" } else { "sbin" };
    archive.file("sbin/e2fsck", 0o755, read(package.join(directory).join("e2fsck.static"))?);
    archive.file(COPYRIGHT, 0o644, read(package.join(COPYRIGHT))?);
    Ok(())
}

/// Returns the directory of an unpacked package from the suite of the board's kernel. Fetches it unless it is cached.
pub(super) fn fetch(board: &Board, package: &str) -> Result<PathBuf> {
    let (suite, architecture) = (&board.kernel.suite, &board.kernel.architecture);
    let cached = cache_dir()?.join("programs").join(format!("{package}-{suite}-{architecture}"));
    if !cached.is_dir() {
        eprintln!("boards: fetching {package} for {architecture} ({suite}; unpacked into the cache)");
        let scratch = cached.with_added_extension(format!("new-{}", std::process::id()));
        let files = scratch.join("files");
        let unpacked = Apt::new(&scratch, suite, Some(architecture)).and_then(|apt| apt.unpack(package, &files));
        let fetched = unpacked.and_then(|()| Ok(fs::rename(&files, &cached)?));
        let _ = fs::remove_dir_all(&scratch);
        fetched?;
    }
    Ok(cached)
}
