//! `/proc/self/status`, from which `id` reads the user of a container. WASI has no call for it.

use std::fs::File;
use std::io::{self, Write as _};

use husk_engine::Mount;
use k8s_openapi::api::core::v1::LinuxContainerUser;
use rustix::fs::{MemfdFlags, memfd_create};

const PATH: &str = "/proc/self/status";

/// Returns the mount of an in-memory file with the lines `Uid`, `Gid` and `Groups`. Root without further groups gets
/// none, which saves a file descriptor.
pub(crate) fn mount(user: &LinuxContainerUser) -> io::Result<Option<Mount>> {
    let (uid, gid, groups) = (user.uid, user.gid, user.supplemental_groups.as_deref().unwrap_or_default());
    if [uid, gid].iter().chain(groups).all(|id| *id == 0) {
        return Ok(None);
    }
    let groups: String = groups.iter().map(|group| format!("{group} ")).collect();
    let text = format!("Uid:\t{uid}\t{uid}\t{uid}\t{uid}\nGid:\t{gid}\t{gid}\t{gid}\t{gid}\nGroups:\t{groups}\n");
    let mut file = File::from(memfd_create("status", MemfdFlags::CLOEXEC)?);
    file.write_all(text.as_bytes())?;
    Ok(Some(Mount::from_fd(file.into(), PATH, true)))
}
