//! Keeps the volumes that hold Secrets or tokens off the disk.

use std::fs::{self, File, Permissions};
use std::io::{self, Read as _};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use super::VolumeContext;

/// Returns the directory of a volume that holds secrets: one in memory, or `on_disk` if the node has no tmpfs.
///
/// A copy at `on_disk` from an earlier run is erased.
pub(super) fn location(on_disk: PathBuf, volume: &str, context: VolumeContext<'_>) -> PathBuf {
    let meta = &context.pod.metadata;
    let pod = meta.name.as_deref().unwrap_or_default();
    let dir = match context.memory.create_for_secrets(meta.uid.as_deref().unwrap_or_default()) {
        Ok(dir) => dir,
        Err(error) => {
            tracing::warn!(pod, volume, %error, "a volume with secrets is on the disk; mount a tmpfs at /dev/shm");
            return on_disk;
        }
    };
    if on_disk.exists() {
        let overwritten = overwrite_files(&on_disk);
        if let Err(error) = husk_util::remove_tree(&on_disk).and(overwritten) {
            tracing::warn!(pod, volume, %error, "cannot erase the volume's earlier copy on the disk");
        }
    }
    dir.join(volume)
}

/// Fills the files under a directory with zeros, so that their contents do not remain in free blocks.
fn overwrite_files(dir: &Path) -> io::Result<()> {
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        let (path, metadata) = (entry.path(), entry.metadata()?);
        if metadata.is_dir() {
            overwrite_files(&path)?;
        } else if metadata.is_file() {
            fs::set_permissions(&path, Permissions::from_mode(0o600))?;
            let mut file = File::options().write(true).open(&path)?;
            io::copy(&mut io::repeat(0).take(metadata.len()), &mut file)?;
            file.sync_data()?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn overwrites_files_without_following_symlinks() {
        let dir = tempfile::tempdir().expect("a directory");
        let (volume, outside) = (dir.path().join("volume"), dir.path().join("outside"));
        let secret = volume.join("..2026/password");
        fs::create_dir_all(volume.join("..2026")).expect("created");
        fs::write(&secret, "abc").expect("written");
        fs::set_permissions(&secret, Permissions::from_mode(0o400)).expect("set");
        fs::write(&outside, "kept").expect("written");
        symlink(&outside, volume.join("link")).expect("linked");
        overwrite_files(&volume).expect("overwritten");
        assert_eq!(fs::read(secret).expect("read"), [0; 3]);
        assert_eq!(fs::read(outside).expect("read"), b"kept");
    }
}
