//! Copies a directory tree with its owners, modes, times, extended attributes, links and holes.

use std::collections::HashMap;
use std::fs::{self, File, Metadata};
use std::io::{self, ErrorKind, Read as _};
use std::os::unix::fs::{FileExt as _, MetadataExt as _, lchown, symlink};
use std::path::{Path, PathBuf};

use rustix::fs::{XattrFlags, fsetxattr, lgetxattr, llistxattr};

use crate::storage::probe::BLOCK;

/// The attribute for `lost+found`. It is valid only on its own inode, and the next boot writes it again.
const LABEL: &[u8] = b"user.husk";
const BUFFER_SIZE: usize = 64 << 10;

struct Copier<'a> {
    /// The copy of each inode that has several names.
    linked: HashMap<u64, PathBuf>,
    buffer: Vec<u8>,
    advance: &'a mut dyn FnMut(u64),
}

/// Copies the content of `from` into the directory `to`, except for the `skipped` entries at its top, special files and
/// the content of mount points. Calls `advance` with each number of copied bytes.
pub(super) fn copy_tree(from: &Path, to: &Path, skipped: &[&str], advance: &mut dyn FnMut(u64)) -> io::Result<()> {
    let mut copier = Copier { linked: HashMap::new(), buffer: vec![0; BUFFER_SIZE], advance };
    let file_system = fs::metadata(from)?.dev();
    let mut pending = vec![(from.to_owned(), to.to_owned())];

    while let Some((dir, new_dir)) = pending.pop() {
        let metadata = fs::metadata(&dir)?;
        for entry in fs::read_dir(&dir)?.take_while(|_| metadata.dev() == file_system) {
            let name = entry?.file_name();
            if dir == from && skipped.iter().any(|skipped| name == *skipped) {
                continue;
            }

            let [old, new] = [&dir, &new_dir].map(|parent| parent.join(&name));
            match copier.copy_entry(&old, &new) {
                Ok(copied) => pending.extend(copied.is_dir().then_some((old, new))),
                // Init still replaces its log and its leases.
                Err(error) if error.kind() == ErrorKind::NotFound => {}
                Err(error) => return Err(io::Error::new(error.kind(), format!("{}: {error}", old.display()))),
            }
        }
        copy_attributes(&dir, &new_dir, &metadata)?;
    }
    Ok(())
}

impl Copier<'_> {
    /// Copies a file or a symlink, or creates an empty directory.
    fn copy_entry(&mut self, old: &Path, new: &Path) -> io::Result<Metadata> {
        let metadata = fs::symlink_metadata(old)?;
        (self.advance)(0);

        if metadata.is_dir() {
            fs::create_dir(new)?;
        } else if metadata.is_symlink() {
            symlink(fs::read_link(old)?, new)?;
            lchown(new, Some(metadata.uid()), Some(metadata.gid()))?;
        } else if let Some(first) = self.linked.get(&metadata.ino()) {
            fs::hard_link(first, new)?;
        } else if metadata.is_file() {
            self.copy_content(File::open(old)?, &File::create_new(new)?)?;
            copy_attributes(old, new, &metadata)?;
            self.linked.extend((metadata.nlink() > 1).then(|| (metadata.ino(), new.to_owned())));
        }
        Ok(metadata)
    }

    fn copy_content(&mut self, mut old: File, new: &File) -> io::Result<()> {
        // A file that reserves space must keep its zeros.
        let is_sparse = old.metadata().map(|metadata| metadata.blocks() * 512 < metadata.len())?;
        let mut offset = 0;

        loop {
            let length = old.read(&mut self.buffer)?;
            if length == 0 {
                return new.set_len(offset);
            }

            let chunk = &self.buffer[..length];
            if !is_sparse || chunk.iter().any(|byte| *byte != 0) {
                new.write_all_at(chunk, offset)?;
            }
            offset += length as u64;
            (self.advance)(length as u64);
        }
    }
}

fn copy_attributes(old: &Path, new: &Path, metadata: &Metadata) -> io::Result<()> {
    let copy = File::open(new)?;
    // ext4 keeps them in the inode and in one block.
    let mut names = [0_u8; 2 * BLOCK];
    let mut value = [0_u8; BLOCK];

    let length = llistxattr(old, &mut names[..])?;
    for name in names[..length].split(|byte| *byte == 0).filter(|name| name.starts_with(b"user.") && *name != LABEL) {
        let length = lgetxattr(old, name, &mut value[..])?;
        fsetxattr(&copy, name, &value[..length], XattrFlags::empty())?;
    }

    lchown(new, Some(metadata.uid()), Some(metadata.gid()))?;
    copy.set_permissions(metadata.permissions())?;
    copy.set_modified(metadata.modified()?)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    #[test]
    fn copy_keeps_metadata_and_links() -> io::Result<()> {
        let [from, to] = [tempfile::tempdir()?, tempfile::tempdir()?];
        let old = |name: &str| from.path().join(name);
        let new = |name: &str| to.path().join(name);

        ["skipped", "dir/skipped"].into_iter().try_for_each(|name| fs::create_dir_all(old(name)))?;
        fs::write(old("dir/key"), "secret")?;
        fs::set_permissions(old("dir/key"), fs::Permissions::from_mode(0o400))?;
        fs::hard_link(old("dir/key"), old("link"))?;
        symlink("../missing", old("dir/symlink"))?;
        File::create(old("sparse"))?.set_len(1 << 20)?;

        copy_tree(from.path(), to.path(), &["skipped"], &mut drop)?;

        let summary = |path: PathBuf| path.metadata().map(|it| (it.mode(), it.nlink(), it.mtime(), it.mtime_nsec()));
        for name in ["dir", "dir/skipped", "dir/key", "link", "sparse"] {
            assert_eq!(summary(new(name))?, summary(old(name))?, "{name}");
            assert!(fs::read(new(name)).ok() == fs::read(old(name)).ok(), "{name}");
        }
        assert_eq!(fs::read_link(new("dir/symlink"))?, Path::new("../missing"));
        assert!(!new("skipped").exists());
        Ok(())
    }
}
