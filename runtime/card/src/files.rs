//! Sets of files in memory.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Read as _};
use std::path::Path;

use husk_slots::{FatFile, LARGE_SLOT_SIZE};

use crate::error::Error;

/// Maximum size in bytes of all files in a set.
pub(crate) const MAX_TOTAL: u64 = 4 * LARGE_SLOT_SIZE;
/// Maximum depth of a directory tree, which also ends a cycle of symlinks.
const MAX_DEPTH: usize = 16;

/// The content of files, by their relative paths with `/` between the names.
pub type Files = BTreeMap<String, Vec<u8>>;

/// Reads a regular file that can fit into a slot.
pub fn read_file(path: &Path) -> Result<Vec<u8>, Error> {
    let read = || {
        let metadata = fs::metadata(path)?;
        if !metadata.is_file() || metadata.len() > LARGE_SLOT_SIZE {
            return Err(io::Error::other(format!("not a regular file of at most {} MiB", LARGE_SLOT_SIZE >> 20)));
        }

        let mut content = Vec::new();
        File::open(path)?.take(LARGE_SLOT_SIZE).read_to_end(&mut content)?;
        Ok(content)
    };
    read().map_err(Error::io(path))
}

/// Reads all files below a directory, except hidden ones.
pub fn read_tree(dir: &Path) -> Result<Files, Error> {
    let mut files = Files::new();
    let mut total = 0;
    let mut pending = vec![(dir.to_owned(), String::new())];

    while let Some((dir, prefix)) = pending.pop() {
        for entry in fs::read_dir(&dir).map_err(Error::io(&dir))? {
            let path = entry.map_err(Error::io(&dir))?.path();
            let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
            if name.starts_with('.') {
                continue;
            }

            if path.is_dir() && prefix.matches('/').count() < MAX_DEPTH {
                pending.push((path, format!("{prefix}{name}/")));
                continue;
            }
            let content = read_file(&path)?;
            total += content.len() as u64;
            if total > MAX_TOTAL {
                return Err(Error::Invalid(format!("{}: holds more than {} MiB", dir.display(), MAX_TOTAL >> 20)));
            }
            files.insert(format!("{prefix}{name}"), content);
        }
    }
    Ok(files)
}

pub(crate) fn for_fat(files: &Files) -> Vec<FatFile<'_>> {
    files.iter().map(|(path, content)| (path.as_str(), content.as_slice())).collect()
}
