//! A small ext4 file system for an agent's data.

use std::fs;
use std::io::Write as _;
use std::path::PathBuf;
use std::process::Command;

use husk_test_support::wait::until_true;
use husk_test_support::world::World;

/// An ext4 file system on a loop device, mounted at the data directory.
pub(crate) struct Disk {
    image: PathBuf,
    pub(crate) mount_point: PathBuf,
}

impl Disk {
    /// Creates and mounts the file system. Returns `None` if that is not permitted.
    pub(crate) fn new(world: &World) -> Option<Self> {
        let disk = Self { image: world.path("disk.img"), mount_point: world.data.clone() };
        fs::File::create(&disk.image).and_then(|file| file.set_len(32 << 20)).expect("a file");
        fs::create_dir(&disk.mount_point).expect("a directory");
        let is_made =
            succeeds(Command::new("mkfs.ext4").args(["-q", "-b", "4096", "-m", "0", "-N", "1024"]).arg(&disk.image))
                && isolate_mounts()
                && disk.mount();
        husk_prerequisites::LOOP_DEVICE.check(is_made).then_some(disk)
    }

    pub(crate) fn mount(&self) -> bool {
        succeeds(Command::new("mount").args(["-o", "loop"]).args([&self.image, &self.mount_point]))
    }

    /// Aborts the file system, as the kernel does when it detects an error.
    pub(crate) fn fail(&self) {
        assert!(succeeds(Command::new("mount").args(["-o", "remount,abort"]).arg(&self.mount_point)));
        let error = fs::write(self.mount_point.join("try"), "").expect_err("it is read-only");
        assert_eq!(error.kind(), std::io::ErrorKind::ReadOnlyFilesystem);
    }

    /// Uses up all free blocks.
    pub(crate) fn fill_blocks(&self) {
        let mut file = fs::File::options().create(true).append(true).open(self.filler().join("blocks")).expect("open");
        // Each sync may release blocks that were reserved or freed.
        for _ in 0..3 {
            while file.write_all(&[1; 4096]).is_ok() {}
            assert!(succeeds(Command::new("sync").arg("-f").arg(&self.mount_point)));
        }
    }

    /// Uses up all free inodes.
    pub(crate) fn fill_inodes(&self) {
        let dir = self.filler();
        let error = (0..2048).find_map(|n| fs::File::create(dir.join(n.to_string())).err());
        assert_eq!(error.map(|error| error.kind()), Some(std::io::ErrorKind::StorageFull));
    }

    /// Frees one of the blocks that were used up.
    pub(crate) fn free_block(&self) {
        let file = fs::File::options().write(true).open(self.filler().join("blocks")).expect("open");
        file.set_len(file.metadata().expect("a size").len() - 4096).and_then(|()| file.sync_all()).expect("shortened");
    }

    /// Frees the blocks and inodes that were used up.
    pub(crate) fn free(&self) {
        fs::remove_dir_all(self.filler()).expect("removed");
    }

    fn filler(&self) -> PathBuf {
        let dir = self.mount_point.join("filler");
        fs::create_dir_all(&dir).expect("a directory");
        dir
    }

    /// Unmounts the file system, which a child of a killed agent may use a little longer.
    pub(crate) fn unmount(&self) {
        until_true("the disk is unmounted", || succeeds(Command::new("umount").arg(&self.mount_point)));
    }

    pub(crate) fn remount(&self) {
        self.unmount();
        assert!(self.mount());
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        // Unmount lazily, because it may still be in use.
        let _ = Command::new("umount").arg("--lazy").arg(&self.mount_point).output();
    }
}

/// Gives this thread and its children their own mounts. Otherwise a mount namespace that another test creates meanwhile
/// would keep the file system mounted after `umount`, with its caches.
fn isolate_mounts() -> bool {
    // SAFETY: the call takes no pointers.
    let is_isolated = unsafe { libc::unshare(libc::CLONE_NEWNS) } == 0;
    is_isolated && succeeds(Command::new("mount").args(["--make-rslave", "/"]))
}

pub(crate) fn succeeds(command: &mut Command) -> bool {
    command.output().is_ok_and(|output| output.status.success())
}
