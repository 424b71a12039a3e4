//! Hides the kernel's settings, the disks and the sockets of system services in a mount namespace.
//!
//! User 0 needs no capability for these. Landlock cannot separate them from the peripherals and the processes beside
//! them, and does not apply to sockets.

use std::ffi::{CStr, CString};
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};
use std::{fs, io, ptr};

use crate::check;

const READ_ONLY: [&str; 12] = [
    "/proc/sys",
    "/proc/sysrq-trigger",
    "/proc/irq",
    "/proc/bus",
    "/sys/block",
    "/sys/bus",
    "/sys/class",
    "/sys/firmware",
    "/sys/fs",
    "/sys/kernel",
    "/sys/module",
    "/sys/power",
];

/// The classes of devices, and the sockets, that give control of the machine to whoever opens them.
const HIDDEN_CLASSES: [&str; 7] = ["block", "mtd", "nvme", "scsi_generic", "tpm", "tpmrm", "watchdog"];
const HIDDEN: [&str; 4] =
    ["/run/containerd/containerd.sock", "/run/dbus/system_bus_socket", "/run/docker.sock", "/run/systemd/private"];

/// Enters a namespace in which these are out of reach, except where they overlap one of `exceptions`.
pub(crate) fn hide_system(exceptions: &[PathBuf]) -> io::Result<()> {
    // SAFETY: this call takes no pointer.
    check(unsafe { libc::unshare(libc::CLONE_NEWNS) })?;
    // Later mounts of the system stay visible, and those below do not propagate to it.
    mount(c"", Path::new("/"), libc::MS_REC | libc::MS_SLAVE)?;

    let overlaps = |path: &Path| exceptions.iter().any(|kept| kept.starts_with(path) || path.starts_with(kept));
    for path in READ_ONLY.into_iter().map(Path::new).filter(|path| path.exists() && !overlaps(path)) {
        mount(&c_path(path)?, path, libc::MS_BIND | libc::MS_REC)?;
        let restrictions = libc::MS_RDONLY | libc::MS_NOSUID | libc::MS_NODEV | libc::MS_NOEXEC;
        mount(c"", path, libc::MS_BIND | libc::MS_REMOUNT | restrictions)?;
    }

    let devices = HIDDEN_CLASSES.into_iter().flat_map(|class| fs::read_dir(Path::new("/sys/class").join(class)));
    let names = devices.flatten().flatten().map(|device| device.file_name()).chain(["watchdog".into()]);
    let hidden = names.map(|name| Path::new("/dev").join(name)).chain(HIDDEN.map(PathBuf::from));
    let mut hidden = hidden.filter(|path| path.exists() && !overlaps(path));
    hidden.try_for_each(|path| mount(c"/dev/null", &path, libc::MS_BIND))
}

fn mount(source: &CStr, target: &Path, flags: libc::c_ulong) -> io::Result<()> {
    let path = c_path(target)?;
    // SAFETY: the strings are valid during the call, and these flags need neither a type nor options.
    let mounted = check(unsafe { libc::mount(source.as_ptr(), path.as_ptr(), ptr::null(), flags, ptr::null()) });
    mounted.map_err(|error| io::Error::new(error.kind(), format!("{}: {error}", target.display())))
}

fn c_path(path: &Path) -> io::Result<CString> {
    Ok(CString::new(path.as_os_str().as_bytes())?)
}
