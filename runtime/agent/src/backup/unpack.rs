//! Unpacks the claims and the images of a backup into a directory.

use std::fs::{self, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::{PermissionsExt as _, lchown};
use std::path::{Path, PathBuf};

use tar::EntryType;

use super::files;
use crate::backup_format::{BackupEntry, Destination, invalid};

pub(super) struct Unpacker<'a> {
    dir: &'a Path,
    /// The directories whose modes would keep an unprivileged agent from filling them, parents first.
    restricted: Vec<(PathBuf, u32)>,
}

impl<'a> Unpacker<'a> {
    pub(super) fn new(dir: &'a Path) -> Self {
        Self { dir, restricted: Vec::new() }
    }

    /// Gives the directories their final modes.
    pub(super) fn finish(self) -> io::Result<()> {
        let mut children_first = self.restricted.iter().rev();
        children_first.try_for_each(|(path, mode)| fs::set_permissions(path, Permissions::from_mode(*mode)))
    }

    fn resolve(&self, name: &Path) -> io::Result<PathBuf> {
        let path = self.dir.join(name);
        if path.ancestors().take_while(|step| *step != self.dir).any(Path::is_symlink) {
            return Err(invalid(format!("its entry {name:?} is behind a symlink")));
        }
        Ok(path)
    }
}

impl Destination for Unpacker<'_> {
    fn unpack_claim_entry(&mut self, name: &Path, entry: &mut BackupEntry<'_, '_>) -> io::Result<()> {
        let path = self.resolve(name)?;
        if entry.header().entry_type() == EntryType::Link {
            let target = self.resolve(&entry.link_name()?.unwrap_or_default())?;
            // A directory that changes while it is listed can return a name twice.
            let _ = fs::remove_file(&path);
            return fs::hard_link(target, path);
        }
        entry.unpack_in(self.dir)?;

        let header = entry.header();
        let is_top = name.components().count() == 1;
        if !is_top {
            // An unprivileged agent owns all files.
            let _ = lchown(&path, header.uid()?.try_into().ok(), header.gid()?.try_into().ok());
        }

        if header.entry_type() == EntryType::Directory {
            // The set-group-ID bit of a directory implements `fsGroup`.
            let mode = header.mode()?;
            fs::set_permissions(&path, Permissions::from_mode(mode | 0o700))?;
            if !is_top && mode & 0o700 != 0o700 {
                self.restricted.push((path, mode));
            }
        }
        Ok(())
    }

    fn create_image_file(&mut self, name: &Path) -> io::Result<Box<dyn Write>> {
        Ok(Box::new(files::create(&self.dir.join(name))?))
    }
}
