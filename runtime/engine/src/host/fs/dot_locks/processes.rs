//! The search for a program outside this process that may hold a lock directory.

use std::path::Path;
use std::{fs, io};

use husk_confine::{is_board, is_confined};

use super::FileId;

/// Returns whether another process has a file open, or whether a failure prevents the search. Processes that the agent
/// may not inspect are skipped. This blocks.
pub(super) fn have_open(file: FileId) -> bool {
    // Landlock hides the descriptors of all other programs.
    let is_blind = is_confined() && !is_board();
    is_blind || search(file).unwrap_or(true)
}

fn search(file: FileId) -> io::Result<bool> {
    // The process ID differs from this name if /proc belongs to another namespace.
    let own = fs::read_link("/proc/self")?;

    for process in fs::read_dir("/proc")? {
        let process = process?;
        let name = process.file_name();
        if name == own || !name.as_encoded_bytes().iter().all(u8::is_ascii_digit) {
            continue;
        }

        match fs::read_dir(process.path().join("fd")) {
            Ok(descriptors) => {
                if descriptors.flatten().any(|descriptor| refers_to(&descriptor.path(), file)) {
                    return Ok(true);
                }
            }
            Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::PermissionDenied) => {}
            Err(error) if error.raw_os_error() == Some(rustix::io::Errno::SRCH.raw_os_error()) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(false)
}

/// Returns whether an entry of `/proc/PID/fd` refers to a file.
fn refers_to(descriptor: &Path, file: FileId) -> bool {
    use husk_util::attributes;
    use rustix::fs::{AtFlags, CWD};

    // Cached attributes suffice, and an unreachable file server would block the call otherwise.
    let found = attributes(CWD, descriptor, AtFlags::STATX_DONT_SYNC);
    found.is_ok_and(|found| FileId(found.device, found.inode) == file)
}
