//! The directories `NAME.unread-NUMBER`, which keep the files of a store until they can be read.

use std::fs::{self, DirBuilder};
use std::io;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use husk_util::{has_space, lost_found, parent_dir, sync_dir};
use rustix::io::Errno;

use super::file::PlainFile;
use super::{IN_PLACE, Medium, Overlay, RawFile, if_exists, journal_path, may_exist, stale_path};
use crate::erase::erase;

/// Bytes that a new store needs in addition to the size of the old journal.
const NEW_STORE: u64 = 2 << 20;
/// Free inodes that a new store needs. Most are a margin for the files that pods create at the same start.
const NEW_INODES: u64 = 64;

/// A set of files, as a medium that writes nothing.
#[derive(Debug)]
pub(super) struct UnreadFiles {
    /// The path of the store's database.
    pub(super) store: PathBuf,
    pub(super) number: u64,
}

impl UnreadFiles {
    /// Moves the store's files into this set. They pass through the directory of [`IN_PLACE`], so that a power cut does
    /// not divide them between two sets.
    pub(super) fn fill(&self) -> io::Result<()> {
        let parent = parent_dir(&self.store);
        let staging = self.directory(IN_PLACE);
        let journal = fs::metadata(journal_path(&self.store, 0)).map_or(0, |file| file.len());
        if !staging.exists() {
            // Files that stay in place are usable as soon as they can be read.
            if !has_space(parent, 2 * journal + NEW_STORE) || lacks_inodes(parent) {
                return Err(Errno::NOSPC.into());
            }
            DirBuilder::new().mode(0o700).create(&staging)?;
        }

        for file in self.files() {
            if_exists(fs::rename(&file, inside(&staging, &file))).inspect_err(|_| drop(fs::remove_dir(&staging)))?;
        }
        sync_dir(&staging)?;
        sync_dir(parent)?;

        let directory = self.directory(self.number);
        fs::rename(&staging, &directory)?;
        lost_found::label_entries(&directory);
        // The creation of the next file syncs the parent again, and reports a failure.
        let _ = sync_dir(parent);
        Ok(())
    }

    /// Erases the files, which may hold Secrets in plain text.
    pub(super) fn erase(&self) -> io::Result<()> {
        let discarded = self.store.with_extension("unread-discarded");
        let clear = || {
            self.files().iter().for_each(|file| drop(erase(&inside(&discarded, file))));
            let _ = fs::remove_dir_all(&discarded);
        };

        if self.number == IN_PLACE {
            self.files().iter().try_for_each(|file| if_exists(fs::remove_file(file)).map(drop))?;
        }

        // A partly erased set must never be read.
        clear();
        if_exists(fs::rename(self.directory(self.number), &discarded))?;
        sync_dir(parent_dir(&self.store))?;
        clear();
        Ok(())
    }

    fn directory(&self, number: u64) -> PathBuf {
        self.store.with_extension(format!("unread-{number}"))
    }

    fn files(&self) -> [PathBuf; 5] {
        let store = &self.store;
        [store.clone(), journal_path(store, 0), journal_path(store, 1), stale_path(store, 0), stale_path(store, 1)]
    }

    fn locate(&self, file: &Path) -> PathBuf {
        let moved = inside(&self.directory(self.number), file);
        if self.number == IN_PLACE && !may_exist(&moved) { file.to_owned() } else { moved }
    }

    fn open_file(&self, file: &Path) -> io::Result<Box<dyn RawFile>> {
        Ok(Box::new(PlainFile::read_only(&self.locate(file), Errno::ROFS)?))
    }
}

impl Medium for UnreadFiles {
    fn name(&self) -> String {
        self.locate(&self.store).display().to_string()
    }

    fn open(&self) -> io::Result<Option<Box<dyn RawFile>>> {
        let Some(file) = if_exists(self.open_file(&self.store))? else { return Ok(None) };
        Ok(Some(Box::new(Overlay::new(file))))
    }

    fn create(&self) -> io::Result<Box<dyn RawFile>> {
        Err(Errno::ROFS.into())
    }

    fn publish(&self) -> io::Result<()> {
        Err(Errno::ROFS.into())
    }

    fn discard(&self) {}

    fn set_aside(&self) -> io::Result<String> {
        Err(Errno::ROFS.into())
    }

    fn set_aside_number(&self) -> io::Result<u64> {
        Ok(0)
    }

    fn open_journal(&self, copy: usize) -> io::Result<Box<dyn RawFile>> {
        self.open_file(&journal_path(&self.store, copy))
    }

    fn is_stale(&self, copy: usize) -> bool {
        may_exist(&self.locate(&stale_path(&self.store, copy)))
    }
}

/// A file system without a fixed number of inodes, such as Btrfs, reports a total of 0.
fn lacks_inodes(directory: &Path) -> bool {
    rustix::fs::statvfs(directory).is_ok_and(|disk| disk.f_files > 0 && disk.f_favail < NEW_INODES)
}

fn inside(directory: &Path, file: &Path) -> PathBuf {
    directory.join(file.file_name().unwrap_or_default())
}
