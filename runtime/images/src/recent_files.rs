//! Remembers the images that were recently opened from single files, so that many pods of one module hash it only once.

use std::collections::VecDeque;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};
use std::time::{SystemTime, UNIX_EPOCH};

use husk_engine::{Image, ImageError};
use husk_util::FileVersion;

/// Maximum number of remembered images.
const CAPACITY: usize = 16;
/// Minimum age of a file's last change, in seconds. A second change within the resolution of the file system's
/// timestamps, which is two seconds for FAT, could not be detected.
const MIN_AGE: i64 = 3;

static RECENT: Mutex<VecDeque<(PathBuf, FileVersion, Image)>> = Mutex::new(VecDeque::new());

/// Returns the image at `path`. `open` is called unless the path is a file that has not changed since an earlier call.
pub(crate) fn get_or_open(path: &Path, open: impl FnOnce() -> Result<Image, ImageError>) -> Result<Image, ImageError> {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    get_or_open_at(now.as_secs().cast_signed(), path, open)
}

fn get_or_open_at(
    now: i64,
    path: &Path,
    open: impl FnOnce() -> Result<Image, ImageError>,
) -> Result<Image, ImageError> {
    let settled = path.metadata().ok().filter(|file| file.is_file() && file.ctime().max(file.mtime()) <= now - MIN_AGE);
    let Some(file) = settled else { return open() };
    let version = FileVersion::of(&file);
    let recent = || RECENT.lock().unwrap_or_else(PoisonError::into_inner);
    if let Some((.., image)) = recent().iter().find(|(name, known, _)| name == path && *known == version) {
        return Ok(image.clone());
    }
    let image = open()?;
    let mut recent = recent();
    recent.retain(|(name, ..)| name != path);
    recent.truncate(CAPACITY - 1);
    recent.push_front((path.to_owned(), version, image.clone()));
    Ok(image)
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::fs;

    use super::*;

    #[test]
    fn file_is_read_again_only_if_it_may_have_changed() {
        let dir = tempfile::tempdir().expect("temp dir");
        let (path, reads) = (dir.path().join("app.wasm"), Cell::new(0));
        let id_at = |age: i64| {
            let now = path.metadata().expect("a file").ctime() + age;
            let open = || Image::open(&path).inspect(|_| reads.set(reads.get() + 1));
            get_or_open_at(now, &path, open).expect("an image").id().to_owned()
        };
        fs::write(&path, b"\0asm\x01\0\0\0").expect("written");
        let first = [0, 0, MIN_AGE, MIN_AGE].map(id_at);
        assert_eq!((reads.get(), &first[3]), (3, &first[0]));
        fs::write(&path, b"\0asm\x01\0\0\0\0\x02\x01a").expect("written");
        assert_ne!(id_at(MIN_AGE), first[0]);
    }
}
