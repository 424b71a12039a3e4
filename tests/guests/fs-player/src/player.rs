//! File operations as text, such as `rename /a /b/`. The same code runs in the guest and on Linux.

use std::ffi::{CString, OsStr};
use std::fs::{self, File, OpenOptions};
use std::io::{self, Read as _, Write as _};
use std::os::fd::{AsRawFd as _, FromRawFd as _};
use std::path::{Path, PathBuf};

/// The byte 0xFC, which is not UTF-8, as operations and results spell it.
const LATIN_1: &str = "%";
/// That byte as it is in a path.
const STORED: &[u8] = if cfg!(target_env = "p2") { "\u{10fefc}".as_bytes() } else { b"\xfc" };
/// The entries of a container's root that Linux lacks in the test.
const IGNORED: [&str; 4] = ["app.wasm", "dev", "proc", "tmp"];

const ERRORS: [(i32, &str); 11] = [
    (libc::EBUSY, "EBUSY"),
    (libc::EEXIST, "EEXIST"),
    (libc::EINVAL, "EINVAL"),
    (libc::EISDIR, "EISDIR"),
    (libc::ELOOP, "ELOOP"),
    (libc::ENOENT, "ENOENT"),
    (libc::ENOTDIR, "ENOTDIR"),
    (libc::ENOTEMPTY, "ENOTEMPTY"),
    (libc::EPERM, "EPERM"),
    (libc::EROFS, "EROFS"),
    (libc::EXDEV, "EXDEV"),
];

/// The state between operations.
#[derive(Default)]
pub(crate) struct Player {
    /// The directory at which the operations that end in `-at` start.
    held: Option<File>,
}

/// Converts the text of a path.
pub(crate) fn path(text: &str) -> PathBuf {
    let bytes = text.split(LATIN_1).map(str::as_bytes).collect::<Vec<_>>().join(STORED);
    // SAFETY: On Unix and WASI, every sequence of bytes is a valid OS string.
    unsafe { OsStr::from_encoded_bytes_unchecked(&bytes) }.into()
}

fn text(path: &OsStr) -> String {
    path.to_string_lossy().replace(&*String::from_utf8_lossy(STORED), LATIN_1)
}

fn c_path(name: &str) -> io::Result<CString> {
    Ok(CString::new(path(name).as_os_str().as_encoded_bytes())?)
}

fn check(result: i32) -> io::Result<i32> {
    if result < 0 { Err(io::Error::last_os_error()) } else { Ok(result) }
}

impl Player {
    /// Performs an operation, and returns its result or the name of its error.
    pub(crate) fn play(&mut self, operation: &str) -> String {
        self.perform(&operation.split(' ').collect::<Vec<_>>()).unwrap_or_else(|error| {
            let known = ERRORS.iter().find(|(number, _)| error.raw_os_error() == Some(*number));
            known.map_or_else(|| format!("{error:?}"), |(_, name)| (*name).to_owned())
        })
    }

    #[allow(deprecated, reason = "the replacement of `soft_link` is unstable on WASI")]
    fn perform(&mut self, words: &[&str]) -> io::Result<String> {
        let held = self.held.as_ref().map(File::as_raw_fd);
        match *words {
            ["read", name] => return content(File::open(path(name))?),
            ["stat", name] => return Ok(describe(&fs::metadata(path(name))?)),
            ["lstat", name] => return Ok(describe(&fs::symlink_metadata(path(name))?)),
            ["readlink", name] => return Ok(text(fs::read_link(path(name))?.as_os_str())),
            ["list", name] => return Ok(names(&path(name))?.join(" ")),
            ["churn", name] => return churn(&path(name)),
            ["tree", name] => return tree(&path(name)),
            ["write", name, data] => fs::write(path(name), data)?,
            ["append", name, data] => OpenOptions::new().append(true).open(path(name))?.write_all(data.as_bytes())?,
            ["create", name] => drop(File::create_new(path(name))?),
            ["mkdir", name] => fs::create_dir(path(name))?,
            ["rmdir", name] => fs::remove_dir(path(name))?,
            ["unlink", name] => fs::remove_file(path(name))?,
            ["rename", from, to] => fs::rename(path(from), path(to))?,
            ["link", from, to] => fs::hard_link(path(from), path(to))?,
            ["symlink", name, target] => fs::soft_link(path(target), path(name))?,
            ["touch", name] => return touch(name),
            ["hold", name] => self.held = Some(open_at(libc::AT_FDCWD, name, libc::O_RDONLY | libc::O_DIRECTORY)?),
            [_, _] if held.is_none() => return Ok("no directory".into()),
            ["read-at", name] => return content(open_at(held.unwrap_or(-1), name, libc::O_RDONLY)?),
            ["create-at", name] => drop(open_at(held.unwrap_or(-1), name, libc::O_WRONLY | libc::O_CREAT)?),
            _ => panic!("unknown operation {words:?}"),
        }
        Ok("ok".into())
    }
}

fn open_at(dir: i32, name: &str, flags: i32) -> io::Result<File> {
    let name = c_path(name)?;
    // SAFETY: The path is terminated, and nothing else owns the new descriptor.
    Ok(unsafe { File::from_raw_fd(check(libc::openat(dir, name.as_ptr(), flags, 0o666))?) })
}

/// Sets the times of a file, and returns the one that it then has.
fn touch(name: &str) -> io::Result<String> {
    let times = [libc::timespec { tv_sec: 1_000_000_000, tv_nsec: 0 }; 2];
    // SAFETY: The path is terminated and the array has two elements.
    check(unsafe { libc::utimensat(libc::AT_FDCWD, c_path(name)?.as_ptr(), times.as_ptr(), 0) })?;
    Ok(format!("{:?}", fs::metadata(path(name))?.modified()?.duration_since(std::time::UNIX_EPOCH)))
}

fn content(mut file: File) -> io::Result<String> {
    if file.metadata()?.is_dir() {
        return Ok("directory".into());
    }

    let mut content = String::new();
    file.read_to_string(&mut content)?;
    Ok(format!("[{content}]"))
}

fn describe(metadata: &fs::Metadata) -> String {
    match (metadata.is_dir(), metadata.is_symlink()) {
        (true, _) => "directory".into(),
        (false, true) => format!("symlink of {}", metadata.len()),
        (false, false) => format!("file of {}", metadata.len()),
    }
}

fn names(dir: &Path) -> io::Result<Vec<String>> {
    let mut names = fs::read_dir(dir)?.map(|entry| Ok(text(&entry?.file_name()))).collect::<io::Result<Vec<_>>>()?;
    names.retain(|name| !IGNORED.contains(&name.as_str()));
    names.sort();
    Ok(names)
}

/// Lists a directory, and changes it after the first entry. Returns the listed names that the change does not affect.
fn churn(dir: &Path) -> io::Result<String> {
    const ADDED: &str = "added";
    let removed: Vec<String> = names(dir)?.into_iter().step_by(2).collect();
    let mut entries = fs::read_dir(dir)?;
    let first = entries.next();

    for name in &removed {
        // Directories and the files of read-only mounts stay.
        let _ = fs::remove_file(dir.join(path(name)));
    }
    let _ = File::create_new(dir.join(ADDED));

    let listed = first.into_iter().chain(entries).map(|entry| Ok(text(&entry?.file_name())));
    let mut listed = listed.collect::<io::Result<Vec<_>>>()?;
    listed.retain(|name| !removed.contains(name) && name != ADDED && !IGNORED.contains(&name.as_str()));
    listed.sort();
    Ok(listed.join(" "))
}

/// Returns all that is below a path.
fn tree(top: &Path) -> io::Result<String> {
    let metadata = fs::symlink_metadata(top)?;
    if metadata.is_symlink() {
        return Ok(format!("->{}", text(fs::read_link(top)?.as_os_str())));
    }
    if !metadata.is_dir() {
        return content(File::open(top)?);
    }

    let entries = names(top)?.into_iter().map(|name| Ok(format!("{name}:{}", tree(&top.join(path(&name)))?)));
    Ok(format!("{{{}}}", entries.collect::<io::Result<Vec<_>>>()?.join(" ")))
}
