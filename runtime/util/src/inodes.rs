//! Keeps the inodes of two copies of a file in different blocks of ext4's inode table.

use std::fs::{self, File, Metadata};
use std::io::{self, Read as _, Write as _};
use std::os::unix::fs::{FileExt as _, MetadataExt as _, OpenOptionsExt as _, fchown};
use std::path::Path;

use crate::lost_found::{self, is_on_ext4};
use crate::replace::{parent_dir, sync_dir};

const BLOCK: usize = 4096;
/// Number of the smallest inodes in a block.
const INODES_PER_BLOCK: u64 = 32;

/// Atomically gives `copy` another inode if the loss of one block could destroy it together with `original`. After a
/// failure, such as on a full disk, `copy` is unchanged. Nothing may write to it meanwhile.
pub fn separate_inode(copy: &Path, original: &Path) {
    let (Ok(old), Ok(other)) = (fs::symlink_metadata(copy), fs::symlink_metadata(original)) else { return };
    if !old.is_file() || !may_share_block(&old, &other) || !is_on_ext4(copy) || !has_space(copy, old.len()) {
        return;
    }

    // ext4 assigns the lowest free inode, so the rejected candidates have to exist until one is far enough.
    let name = copy.file_name().unwrap_or_default().display();
    let candidate = |number: u64| copy.with_file_name(format!(".{name}.inode-{number}"));
    let mut chosen = None;
    for number in 0..2 * INODES_PER_BLOCK {
        let Ok(file) = options().create(true).truncate(true).open(candidate(number)) else { break };
        if file.metadata().is_ok_and(|new| !may_share_block(&new, &other)) {
            chosen = Some((number, file));
            break;
        }
    }
    for number in (0..2 * INODES_PER_BLOCK).filter(|number| chosen.as_ref().is_none_or(|it| it.0 != *number)) {
        let _ = fs::remove_file(candidate(number));
    }

    if let Some((number, file)) = chosen
        && replace(copy, &old, &candidate(number), file).is_err()
    {
        let _ = fs::remove_file(candidate(number));
    }
}

/// Returns whether the file system of `path` has this many bytes available.
pub fn has_space(path: &Path, bytes: u64) -> bool {
    rustix::fs::statvfs(path).is_ok_and(|disk| disk.f_bavail.saturating_mul(disk.f_frsize) >= bytes)
}

/// The size of an inode is not known, but each size divides a block, and a group's table starts with a new block.
fn may_share_block(first: &Metadata, second: &Metadata) -> bool {
    let block = |file: &Metadata| (file.dev(), file.ino().saturating_sub(1) / INODES_PER_BLOCK);
    block(first) == block(second)
}

fn replace(path: &Path, metadata: &Metadata, temporary: &Path, mut new: File) -> io::Result<()> {
    let mut old = options().open(path)?;
    let mut block = [0; BLOCK];
    while let length @ 1.. = old.read(&mut block)? {
        new.write_all(&block[..length])?;
    }

    fchown(&new, Some(metadata.uid()), None)?;
    new.set_permissions(metadata.permissions())?;
    new.set_modified(metadata.modified()?)?;
    new.sync_all()?;

    fs::rename(temporary, path)?;
    sync_dir(parent_dir(path))?;
    lost_found::label(path);

    // The released blocks may hold a key or a Secret.
    if metadata.nlink() == 1 {
        block.fill(0);
        (0..metadata.len()).step_by(BLOCK).try_for_each(|offset| old.write_all_at(&block, offset))?;
    }
    old.sync_data()
}

fn options() -> fs::OpenOptions {
    let mut options = File::options();
    options.read(true).write(true).mode(0o600).custom_flags(libc::O_NOFOLLOW | libc::O_NONBLOCK);
    options
}
