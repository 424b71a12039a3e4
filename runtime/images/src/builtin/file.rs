//! Exposes an embedded module as a file, because the image code works on files.

use std::fs::File;
use std::io::{self, Write as _};
use std::path::PathBuf;

/// A file with the contents of a module. Its path is valid until it is dropped.
pub(super) struct ModuleFile {
    pub(super) path: PathBuf,
    _file: File,
}

#[cfg(target_os = "linux")]
impl ModuleFile {
    pub(super) const NEEDS: &str = "/proc and one file descriptor";

    /// Creates a sealed file in memory. Nothing is written to a disk, and nothing can modify the module.
    pub(super) fn create(name: &str, module: &[u8]) -> io::Result<Self> {
        use std::os::fd::AsRawFd as _;

        use rustix::fs::{MemfdFlags, SealFlags, fcntl_add_seals, memfd_create};

        let mut file = File::from(memfd_create(name, MemfdFlags::CLOEXEC | MemfdFlags::ALLOW_SEALING)?);
        file.write_all(module)?;
        fcntl_add_seals(&file, SealFlags::WRITE | SealFlags::GROW | SealFlags::SHRINK | SealFlags::SEAL)?;

        let path = PathBuf::from(format!("/proc/self/fd/{}", file.as_raw_fd()));
        path.metadata()?;
        Ok(Self { path, _file: file })
    }
}

#[cfg(not(target_os = "linux"))]
impl ModuleFile {
    pub(super) const NEEDS: &str = "a writable TMPDIR";

    /// Writes a temporary file. It outlives the process, so it has a name that the next process replaces.
    pub(super) fn create(name: &str, module: &[u8]) -> io::Result<Self> {
        let mut file = tempfile::NamedTempFile::new()?;
        file.write_all(module)?;

        let user = rustix::process::geteuid().as_raw();
        let path = file.path().with_file_name(format!("husk-{user}-{name}-{}", crate::Digest::of(module).hex()));
        Ok(Self { _file: file.persist(&path)?, path })
    }
}
