//! The destination of `husk backup`. A file gets its name only when it is complete, so a killed client leaves none.

use std::fs::{self, File};
use std::io::{self, IsTerminal as _, Write};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use husk_util::{parent_dir, sync_dir};
use rustix::fs::{AtFlags, CWD, linkat};

use super::STDIO;
use super::spool::Spool;

pub(super) enum Output {
    Stdout(io::Stdout),
    /// A file without a name, and the path in `/proc` through which it can get one.
    Unnamed(File, PathBuf),
    /// The substitute on file systems without `O_TMPFILE`.
    Spooled(Box<Spool>),
}

impl Output {
    pub(super) fn open(path: &Path) -> io::Result<Self> {
        if path == Path::new(STDIO) {
            return match io::stdout() {
                stdout if stdout.is_terminal() => Err(io::Error::other("standard output is a terminal; name a file")),
                stdout => Ok(Self::Stdout(stdout)),
            };
        }
        if path.symlink_metadata().is_ok_and(|existing| !existing.is_file()) {
            return Err(io::Error::other("it is not a regular file; name one, or use - for standard output"));
        }

        match unnamed_file(parent_dir(path)) {
            Some((file, handle)) => Ok(Self::Unnamed(file, handle)),
            None => Ok(Self::Spooled(Box::new(Spool::new_in(parent_dir(path))?))),
        }
    }

    pub(super) fn writer(&mut self) -> &mut dyn Write {
        match self {
            Self::Stdout(stdout) => stdout,
            Self::Unnamed(file, _) => file,
            Self::Spooled(spool) => spool,
        }
    }

    /// Puts the backup in place of the file at `path`, durably.
    pub(super) fn commit(self, path: &Path) -> io::Result<()> {
        match self {
            Self::Stdout(mut stdout) => return stdout.flush(),
            Self::Unnamed(file, handle) => file.sync_all().and_then(|()| link(&handle, path))?,
            Self::Spooled(mut spool) => copy(&mut spool, path)?,
        }

        // Not every file system can sync a directory.
        let _ = sync_dir(parent_dir(path));
        Ok(())
    }
}

/// Renames an existing file to the first free name `FILE.~N~`, as `cp --backup=numbered` does, and returns that.
pub(super) fn set_aside(path: &Path) -> io::Result<Option<PathBuf>> {
    if path == Path::new(STDIO) || !path.try_exists()? {
        return Ok(None);
    }

    let mut names = (1..u32::MAX).map(|number| {
        let mut name = path.as_os_str().to_owned();
        name.push(format!(".~{number}~"));
        PathBuf::from(name)
    });
    let free = names.find(|name| name.symlink_metadata().is_err()).ok_or(io::ErrorKind::AlreadyExists)?;
    fs::rename(path, &free).map(|()| Some(free))
}

#[cfg(target_os = "linux")]
fn unnamed_file(dir: &Path) -> Option<(File, PathBuf)> {
    use std::os::fd::AsRawFd as _;

    let file = File::options().write(true).mode(0o600).custom_flags(libc::O_TMPFILE).open(dir).ok()?;
    let handle = PathBuf::from(format!("/proc/self/fd/{}", file.as_raw_fd()));
    handle.exists().then_some((file, handle))
}

#[cfg(not(target_os = "linux"))]
fn unnamed_file(_: &Path) -> Option<(File, PathBuf)> {
    None
}

fn link(handle: &Path, path: &Path) -> io::Result<()> {
    replace(path, || Ok(linkat(CWD, handle, CWD, path, AtFlags::SYMLINK_FOLLOW)?))
}

fn copy(spool: &mut Spool, path: &Path) -> io::Result<()> {
    spool.rewind()?;
    replace(path, || {
        let mut file = File::options().write(true).create_new(true).mode(0o600).open(path)?;
        io::copy(spool, &mut file).and_then(|_| file.sync_all()).inspect_err(|_| drop(fs::remove_file(path)))
    })
}

/// Replaces a file by the one that `create` makes. It is the old file that gets a second name meanwhile, so that the new
/// Secrets are never under any name but `path`.
fn replace(path: &Path, create: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
    let previous = set_aside(path)?;
    let created = create();

    match previous {
        Some(previous) if created.is_ok() => fs::remove_file(previous),
        Some(previous) => created.and(fs::rename(previous, path)),
        None => created,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn directory_has_only_the_old_or_the_new_file() {
        let dir = tempfile::tempdir().expect("a directory");
        let path = dir.path().join("backup");
        let contents = || -> Vec<_> {
            let entries = fs::read_dir(dir.path()).expect("a directory").flatten();
            entries.map(|entry| fs::read_to_string(entry.path()).expect("a file")).collect()
        };

        let spooled = Output::Spooled(Box::new(Spool::new_in(dir.path()).expect("a file")));
        for mut output in [Output::open(&path).expect("a file"), spooled] {
            fs::write(&path, "old").expect("written");
            output.writer().write_all(b"new").expect("written");
            assert_eq!(contents(), ["old"]);

            output.commit(&path).expect("committed");
            assert_eq!(contents(), ["new"]);
        }
    }
}
