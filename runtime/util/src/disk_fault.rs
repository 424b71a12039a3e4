//! Recognition of a failing disk. Its errors are no evidence that a file is absent or damaged.

use std::io;
use std::path::Path;

/// Returns whether an error comes from a failing disk or file system, and may therefore pass.
pub fn is_disk_fault(error: &io::Error) -> bool {
    match error.raw_os_error() {
        Some(libc::EIO | libc::EROFS | libc::EBADMSG | libc::ENXIO | libc::ENODEV | libc::ETIMEDOUT) => true,
        // ext4 returns ESTALE for a directory entry whose inode is blank.
        #[cfg(target_os = "linux")]
        Some(libc::EUCLEAN | libc::ENOMEDIUM | libc::ESTALE) => true,
        _ => false,
    }
}

/// Returns whether the file system of a path is mounted read-only, or has stopped writing after an error. Writes nothing.
pub fn refuses_writes(path: &Path) -> bool {
    let is_read_only = |disk: rustix::fs::StatVfs| disk.f_flag.contains(rustix::fs::StatVfsMountFlags::RDONLY);
    rustix::fs::statvfs(path).is_ok_and(is_read_only) || is_aborted(path)
}

/// Recent kernels do not set the read-only flag when ext4 stops writing, but show a mount option.
fn is_aborted(path: &Path) -> bool {
    let Ok(file) = rustix::fs::stat(path) else { return false };
    let device = format!("{}:{}", rustix::fs::major(file.st_dev), rustix::fs::minor(file.st_dev));

    let mounts = std::fs::read("/proc/self/mountinfo").unwrap_or_default();
    lists_as_aborted(&String::from_utf8_lossy(&mounts), &device)
}

fn lists_as_aborted(mounts: &str, device: &str) -> bool {
    let mount = mounts.lines().find(|line| line.split(' ').nth(2) == Some(device));
    let options = mount.and_then(|line| line.rsplit(' ').next()).unwrap_or_default();
    options.split(',').any(|option| matches!(option, "abort" | "emergency_ro" | "shutdown"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_failed_device_is_aborted() {
        let mounts = "20 1 8:1 / /shutdown rw - ext4 /dev/sda1 rw,errors=remount-ro,data_err=abort\n\
                      21 1 8:17 / /data rw shared:2 - ext4 /dev/sdb1 rw,emergency_ro\n";
        assert_eq!(["8:1", "8:17", "8:2"].map(|device| lists_as_aborted(mounts, device)), [false, true, false]);
    }
}
