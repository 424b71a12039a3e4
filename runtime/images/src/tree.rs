//! Digest of a directory tree, used to detect damage to an image's unpacked files.

use std::os::unix::ffi::OsStrExt as _;
use std::path::Path;
use std::{fs, io};

use sha2::{Digest as _, Sha256};

use crate::digest::Digest;

/// Hashes the names, types and contents of all entries in a directory tree, independent of their order on disk.
pub(crate) fn digest(dir: &Path) -> io::Result<Digest> {
    let mut text = Vec::new();
    describe(dir, dir, &mut text)?;
    Ok(Digest::of(&text))
}

fn describe(root: &Path, dir: &Path, text: &mut Vec<u8>) -> io::Result<()> {
    let mut entries = fs::read_dir(dir)?.collect::<io::Result<Vec<_>>>()?;
    entries.sort_by_key(fs::DirEntry::file_name);
    for entry in entries {
        let (path, kind) = (entry.path(), entry.file_type()?);
        let name = path.strip_prefix(root).unwrap_or(&path);
        let (mark, content): (u8, Vec<u8>) = match (kind.is_dir(), kind.is_symlink()) {
            (true, _) => (b'd', Vec::new()),
            (_, true) => (b'l', fs::read_link(&path)?.as_os_str().as_bytes().to_vec()),
            _ => (b'f', Digest::of_file(&path)?.hex().into_bytes()),
        };
        text.push(mark);
        for part in [name.as_os_str().as_bytes(), &content] {
            // Hash each part, so that a name cannot be confused with the data that follows it.
            text.extend_from_slice(&Sha256::digest(part));
        }
        if kind.is_dir() {
            describe(root, &path, text)?;
        }
    }
    Ok(())
}
