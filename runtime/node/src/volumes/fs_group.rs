//! `fsGroup` for the files that a claim already has, as the kubelet applies it.

use std::io;
use std::os::fd::{AsRawFd as _, BorrowedFd, OwnedFd};
use std::path::Path;

use k8s_openapi::api::core::v1::Pod;
use rustix::fs::{AtFlags, FileType, Gid, Mode, OFlags, Stat};
use rustix::io::Errno;

use super::usage;

/// The files to which `fsGroup` is applied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ChangePolicy {
    Always,
    /// All files, unless the top directory already has the group and its permissions.
    OnRootMismatch,
}

impl ChangePolicy {
    pub(super) fn from_pod(pod: &Pod) -> Self {
        let policy =
            pod.spec.as_ref().and_then(|spec| spec.security_context.as_ref()?.fs_group_change_policy.as_deref());
        if policy == Some("OnRootMismatch") { Self::OnRootMismatch } else { Self::Always }
    }
}

/// Lets a group of the host read and write all files of a volume. New files inherit the group.
///
/// As in the kubelet, a file that cannot be changed is only logged. Symlinks are not followed.
pub(super) fn apply(volume: &Path, group: u32, policy: ChangePolicy) -> io::Result<()> {
    let top = rustix::fs::open(volume, OFlags::PATH | OFlags::CLOEXEC, Mode::empty())?;
    let stat = rustix::fs::fstat(&top)?;
    if policy == ChangePolicy::OnRootMismatch && stat.st_gid == group && shared_mode(&stat).is_none() {
        return Ok(());
    }

    let mut failure = None;
    if FileType::from_raw_mode(stat.st_mode) == FileType::Directory {
        // If the top cannot get the group, as on FAT or with an unprivileged agent, a walk would fail at every setup.
        if stat.st_gid != group {
            let mode = stat.st_mode & 0o7777;
            if let Err(error) = set_group(&top, group) {
                if error != Errno::PERM {
                    tracing::warn!(volume = %volume.display(), %error, "cannot apply fsGroup");
                }
                if mode & 0o2070 != 0o2070 {
                    let _ = set_mode(&top, Mode::from_raw_mode(mode | 0o2070));
                }
                return Ok(());
            }
            // The top must not match before the walk has ended.
            if shared_mode(&stat).is_none() {
                failure = set_mode(&top, Mode::from_raw_mode(mode & !0o2000)).err();
            }
        }

        usage::visit(&volume.canonicalize()?, &mut |dir, name| {
            failure = share_entry(dir, name, group).err().or(failure)
        })?;
    }
    // The top comes last, so that an interrupted change is repeated under either policy.
    if let Some(error) = share(&top, group).err().or(failure) {
        tracing::warn!(volume = %volume.display(), %error, "cannot apply fsGroup to all files");
    }
    Ok(())
}

fn share_entry(dir: BorrowedFd<'_>, name: &std::ffi::CStr, group: u32) -> Result<(), Errno> {
    // A guest of another pod may put a symlink in the file's place at any time, so the file is used by descriptor.
    match rustix::fs::openat(dir, name, OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC, Mode::empty()) {
        Err(Errno::NOENT) => Ok(()),
        file => share(&file?, group),
    }
}

/// Changes the group and the mode of a file. One that has both is not written, which spares the flash.
fn share(file: &OwnedFd, group: u32) -> Result<(), Errno> {
    let stat = rustix::fs::fstat(file)?;
    // A device would give the group access to more than the volume.
    if matches!(FileType::from_raw_mode(stat.st_mode), FileType::BlockDevice | FileType::CharacterDevice) {
        return Ok(());
    }

    if stat.st_gid != group {
        set_group(file, group)?;
    }
    shared_mode(&stat).map_or(Ok(()), |mode| set_mode(file, mode))
}

fn set_group(file: &OwnedFd, group: u32) -> Result<(), Errno> {
    rustix::fs::chownat(file, "", None, Some(Gid::from_raw(group)), AtFlags::EMPTY_PATH)
}

fn set_mode(file: &OwnedFd, mode: Mode) -> Result<(), Errno> {
    // `fchmod` rejects a descriptor that was opened with `O_PATH`.
    rustix::fs::chmod(format!("/proc/self/fd/{}", file.as_raw_fd()), mode)
}

/// Returns the mode that a file needs, or `None` if it needs no change.
fn shared_mode(stat: &Stat) -> Option<Mode> {
    let old = stat.st_mode & 0o7777;
    let new = match FileType::from_raw_mode(stat.st_mode) {
        FileType::Directory => old | 0o2770,
        FileType::Symlink => old,
        // A program that the group can change must not run with another user's IDs.
        _ => old & !0o6000 | 0o660,
    };
    (new != old).then(|| Mode::from_raw_mode(new))
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::MetadataExt as _;

    use super::*;

    #[test]
    fn foreign_group_changes_only_the_top_mode() {
        let test = || {
            if rustix::process::geteuid().is_root() {
                rustix::thread::set_thread_res_uid(None, rustix::fs::Uid::from_raw(65_534), None).expect("changed");
            }
            let volume = tempfile::tempdir_in("/tmp").expect("a directory");
            let file = tempfile::NamedTempFile::new_in(volume.path()).expect("a file");

            apply(volume.path(), 54_321, ChangePolicy::Always).expect("applied");
            let mode = |path: &Path| fs::metadata(path).expect("exists").mode();
            assert_eq!((mode(volume.path()) & 0o070, mode(file.path()) & 0o070), (0o070, 0));
        };
        // The user applies only to this thread.
        std::thread::spawn(test).join().expect("passed");
    }
}
