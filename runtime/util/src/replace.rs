//! Replaces a file by writing a temporary one and renaming it, so that a reader finds the old or the new content.

use std::fs::{self, File, Permissions};
use std::hash::{BuildHasher as _, RandomState};
use std::io::{self, Write as _};
use std::os::unix::fs::{OpenOptionsExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

/// The state of a replaced file after a power cut.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Durability {
    /// Nothing is synced, so the file may be incomplete.
    Volatile,
    /// The content is synced before the rename, so the file is the old or the new one.
    OldOrNew,
    /// The directory is synced too, so the file is the new one.
    New,
}

/// The permissions of a new file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FileMode {
    /// These bits, without those of the umask.
    Masked(u32),
    /// Exactly these bits.
    Exact(u32),
}

impl FileMode {
    /// Only the owner has access.
    pub const PRIVATE: Self = Self::Masked(0o600);
    /// The permissions that [`fs::write`] gives.
    pub const DEFAULT: Self = Self::Masked(0o666);
}

/// The planned replacement of a file.
#[derive(Debug)]
#[must_use]
pub struct Replacement<'a> {
    path: &'a Path,
    temporary: Option<PathBuf>,
    mode: FileMode,
    durability: Durability,
}

impl<'a> Replacement<'a> {
    /// Plans to replace or create the file at `path`, through a hidden file with a random name in the same directory.
    pub fn new(path: &'a Path, mode: FileMode, durability: Durability) -> Self {
        Self { path, temporary: None, mode, durability }
    }

    /// Names the temporary file, so that the next write removes the leftover of a crash. Writers must take turns.
    pub fn via(self, temporary: impl Into<PathBuf>) -> Self {
        Self { temporary: Some(temporary.into()), ..self }
    }

    /// Replaces the file with one that contains `bytes`.
    pub fn write(self, bytes: &[u8]) -> io::Result<()> {
        self.stage(&mut |mut file| file.write_all(bytes))?.commit()
    }

    /// Creates the temporary file, passes it to `fill` and syncs it. The file at the path does not change yet.
    pub fn stage(self, fill: &mut dyn FnMut(&File) -> io::Result<()>) -> io::Result<StagedFile<'a>> {
        let Self { path, temporary, mode, durability } = self;
        let random = || parent_dir(path).join(format!(".{:016x}.new", RandomState::new().hash_one(())));
        // A leftover could be a symlink or have another mode, so it is not reused.
        let temporary = temporary.inspect(|leftover| drop(fs::remove_file(leftover))).unwrap_or_else(random);

        let (FileMode::Masked(bits) | FileMode::Exact(bits)) = mode;
        let file = File::options().write(true).create_new(true).mode(bits).open(&temporary)?;
        let staged = StagedFile { path, temporary, durability, is_renamed: false };

        fill(&file)?;
        if matches!(mode, FileMode::Exact(_)) {
            file.set_permissions(Permissions::from_mode(bits))?;
        }
        if durability != Durability::Volatile {
            file.sync_all()?;
        }
        Ok(staged)
    }
}

/// A complete temporary file. Dropping it removes the file.
#[derive(Debug)]
pub struct StagedFile<'a> {
    path: &'a Path,
    temporary: PathBuf,
    durability: Durability,
    is_renamed: bool,
}

impl StagedFile<'_> {
    /// Renames the temporary file to the planned path.
    pub fn commit(mut self) -> io::Result<()> {
        fs::rename(&self.temporary, self.path)?;
        self.is_renamed = true;
        if self.durability == Durability::New { sync_dir(parent_dir(self.path)) } else { Ok(()) }
    }
}

impl Drop for StagedFile<'_> {
    fn drop(&mut self) {
        if !self.is_renamed {
            let _ = fs::remove_file(&self.temporary);
        }
    }
}

/// Syncs a directory, which makes the renames and removals in it durable.
pub fn sync_dir(dir: &Path) -> io::Result<()> {
    File::open(dir)?.sync_all()
}

/// Returns the directory that contains `path`, which is `.` for a bare file name.
pub fn parent_dir(path: &Path) -> &Path {
    path.parent().filter(|dir| !dir.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mode(path: &Path) -> u32 {
        path.metadata().expect("a file").permissions().mode() & 0o777
    }

    #[test]
    fn leftover_symlink_is_not_followed() {
        let dir = tempfile::tempdir().expect("a directory");
        let [path, temporary, other] = ["key", "key.new", "other"].map(|name| dir.path().join(name));
        fs::write(&other, "other").expect("a file");
        std::os::unix::fs::symlink(&other, &temporary).expect("a symlink");

        Replacement::new(&path, FileMode::PRIVATE, Durability::New).via(&temporary).write(b"secret").expect("replaced");
        assert_eq!([&path, &other].map(|file| fs::read_to_string(file).expect("a file")), ["secret", "other"]);
        assert_eq!(mode(&path), 0o600);
        assert!(!temporary.is_symlink());
    }

    #[test]
    fn failure_keeps_the_old_file_and_leaves_no_other() {
        let dir = tempfile::tempdir().expect("a directory");
        let [path, occupied] = ["file", "directory"].map(|name| dir.path().join(name));
        let plan = |path| Replacement::new(path, FileMode::Exact(0o666), Durability::OldOrNew);
        plan(&path).write(b"old").expect("created");
        fs::create_dir(&occupied).expect("a directory");

        assert!(plan(&path).stage(&mut |_| Err(io::ErrorKind::StorageFull.into())).is_err());
        assert!(plan(&occupied).write(b"new").is_err());
        // Two writers do not share a temporary file.
        drop([(), ()].map(|()| plan(&path).stage(&mut |mut file| file.write_all(b"new")).expect("staged")));

        assert_eq!((fs::read(&path).expect("a file"), mode(&path)), (b"old".to_vec(), 0o666));
        assert_eq!(fs::read_dir(&dir).expect("a directory").count(), 2);
    }
}
