//! Reads the members of a tar archive, which may be compressed, without extracting it.
//!
//! A compressed archive is decompressed again for each large member. That costs CPU time, but needs no temporary file
//! on the node's flash.

use std::collections::BTreeMap;
use std::io::{self, Read, Seek as _, SeekFrom};
use std::path::{Component, Path, PathBuf};

use husk_util::Shortage;
use tar::EntryType;

use super::Strictness;
use crate::compression::{Compression, read_head};
use crate::error::{StoreError, io_error_at};
use crate::files;
use crate::message::{one_line, tar_error};

/// Maximum number of members in an archive.
pub(super) const MAX_MEMBERS: usize = 100_000;
/// Maximum size in bytes of a compressed archive after decompression.
pub(super) const MAX_DECOMPRESSED: u64 = 8 << 30;
/// Maximum size in bytes of a member of a compressed archive that is kept in memory, and of all such members.
const MAX_CACHED_MEMBER: u64 = 64 << 10;
const MAX_CACHED: u64 = 2 << 20;

/// A tar archive whose members have been listed.
pub(super) struct Archive {
    path: PathBuf,
    compression: Compression,
    files: BTreeMap<String, Member>,
    /// Maps each link to the name of its target. `docker save` writes a repeated layer as a link.
    links: BTreeMap<String, String>,
}

/// A regular file in an archive.
struct Member {
    /// Offset of the content in the decompressed archive.
    start: u64,
    size: u64,
    cached: Option<Vec<u8>>,
}

/// Returns whether a file is a tar archive, compressed or not.
pub(crate) fn is_tar(path: &Path) -> io::Result<bool> {
    let compression = compression(path)?;
    match read_head(compression.decode(files::open(path)?), 512) {
        Ok(head) => Ok(head.get(257..262) == Some(b"ustar")),
        // Listing the archive reports what is wrong with the compressed stream.
        Err(_) if compression != Compression::None => Ok(true),
        Err(error) => Err(error),
    }
}

fn compression(path: &Path) -> io::Result<Compression> {
    Ok(Compression::detect(&read_head(files::open(path)?, 4)?))
}

impl Archive {
    pub(super) fn open(path: &Path, strictness: Strictness) -> Result<Self, StoreError> {
        let compression = compression(path).map_err(io_error_at(path))?;
        let file = files::open(path).map_err(io_error_at(path))?;
        let mut archive = Self { path: path.to_owned(), compression, files: BTreeMap::new(), links: BTreeMap::new() };
        if compression == Compression::None {
            let length = file.metadata().map_err(io_error_at(path))?.len();
            archive.list(tar::Archive::new(file).entries_with_seek(), length, strictness)?;
            return Ok(archive);
        }
        // Nothing is decompressed before a bundle's signature has been checked.
        if strictness == Strictness::Strict {
            return Err(StoreError::refused(path, "a bundle cannot be compressed; decompress the file"));
        }
        let mut tar = tar::Archive::new(compression.decode(file).take(MAX_DECOMPRESSED));
        archive.list(tar.entries(), MAX_DECOMPRESSED, strictness)?;
        // The checksum of a gzip stream follows the end of the archive.
        io::copy(&mut tar.into_inner(), &mut io::sink()).map_err(|error| invalid(path, error))?;
        Ok(archive)
    }

    /// Records the members, which must end within `length` bytes. Headers are read raw, because a long-name extension
    /// is a member of unbounded size, and no name in a layout needs one.
    fn list(
        &mut self,
        entries: io::Result<tar::Entries<'_, impl Read>>,
        length: u64,
        strictness: Strictness,
    ) -> Result<(), StoreError> {
        let (path, is_compressed) = (&self.path, self.compression != Compression::None);
        let refused = |detail: String| StoreError::refused(path, detail);
        let mut cached_bytes = 0;
        for (n, entry) in entries.map_err(|error| invalid(path, error))?.raw(true).enumerate() {
            let mut entry = entry.map_err(|error| invalid(path, error))?;
            if n >= MAX_MEMBERS {
                return Err(refused(format!("the tar file has more than {MAX_MEMBERS} members")));
            }
            let name = String::from_utf8_lossy(&entry.path_bytes()).trim_start_matches("./").to_owned();
            let (start, size, kind) = (entry.raw_file_position(), entry.size(), entry.header().entry_type());
            if start.checked_add(size).is_none_or(|end| end > length) {
                return Err(refused(match is_compressed {
                    true => format!("the tar file is bigger than {length} bytes when it is decompressed"),
                    false => format!("the tar file is truncated within {}; copy it again", one_line(&name)),
                }));
            }
            if strictness == Strictness::Strict {
                check_bundle_member(&name, kind, self.files.contains_key(&name)).map_err(refused)?;
            }
            if matches!(kind, EntryType::Regular | EntryType::Continuous) {
                let is_cached = is_compressed && size <= MAX_CACHED_MEMBER && cached_bytes + size <= MAX_CACHED;
                let cached = is_cached.then(|| read_head(&mut entry, size)).transpose();
                let cached = cached.map_err(|error| invalid(path, error))?;
                cached_bytes += if is_cached { size } else { 0 };
                self.files.insert(name, Member { start, size, cached });
            } else if let (EntryType::Symlink | EntryType::Link, Some(target)) = (kind, entry.link_name_bytes()) {
                let base = if kind.is_symlink() { name.rsplit_once('/').map_or("", |(dir, _)| dir) } else { "" };
                let target = join(base, &String::from_utf8_lossy(&target));
                self.links.insert(name, target);
            }
        }
        Ok(())
    }

    /// Returns the names of the regular files.
    pub(super) fn names(&self) -> impl Iterator<Item = &str> {
        self.files.keys().map(String::as_str)
    }

    pub(super) fn contains(&self, name: &str) -> bool {
        self.find(name).is_some()
    }

    fn find(&self, name: &str) -> Option<&Member> {
        let name = name.trim_start_matches("./");
        self.files.get(name).or_else(|| self.files.get(self.links.get(name)?))
    }

    /// Returns the size of a member and a reader for it.
    pub(super) fn member(&self, name: &str) -> io::Result<(u64, Box<dyn Read>)> {
        let Member { start, size, cached } = self.find(name).ok_or(io::ErrorKind::NotFound)?;
        if let Some(bytes) = cached {
            return Ok((*size, Box::new(io::Cursor::new(bytes.clone()))));
        }
        let mut file = files::open(&self.path)?;
        if self.compression == Compression::None {
            file.seek(SeekFrom::Start(*start))?;
            return Ok((*size, Box::new(file.take(*size))));
        }
        let mut stream = self.compression.decode(file);
        io::copy(&mut stream.by_ref().take(*start), &mut io::sink())?;
        Ok((*size, Box::new(stream.take(*size))))
    }
}

fn invalid(path: &Path, error: io::Error) -> StoreError {
    if Shortage::from_error(&error).is_some() {
        return StoreError::Io { path: path.to_owned(), source: error };
    }
    StoreError::refused(path, format!("invalid or truncated tar file: {}; copy it again", tar_error(error)))
}

/// Resolves a link's target to a member name.
fn join(dir: &str, target: &str) -> String {
    let mut parts = Vec::new();
    for part in dir.split('/').chain(target.split('/')) {
        match part {
            "" | "." => {}
            ".." => drop(parts.pop()),
            part => parts.push(part),
        }
    }
    parts.join("/")
}

/// Rejects the members that do not occur in a bundle by accident.
fn check_bundle_member(name: &str, kind: EntryType, is_duplicate: bool) -> Result<(), String> {
    let escapes = Path::new(name).components().any(|part| !matches!(part, Component::Normal(_)));
    let name = one_line(name);
    let kind = match kind {
        EntryType::Regular | EntryType::Continuous | EntryType::Directory if escapes => {
            return Err(format!("the path `{name}` leads out of the bundle"));
        }
        EntryType::Regular | EntryType::Continuous if is_duplicate => return Err(format!("`{name}` occurs twice")),
        EntryType::Regular | EntryType::Continuous | EntryType::Directory => return Ok(()),
        EntryType::XHeader | EntryType::XGlobalHeader => return Ok(()),
        EntryType::Link | EntryType::Symlink => "a link",
        EntryType::Char | EntryType::Block => "a device",
        EntryType::Fifo => "a pipe",
        EntryType::GNUSparse => "a sparse file",
        EntryType::GNULongName | EntryType::GNULongLink => "a name that is too long",
        _ => "of an unknown kind",
    };
    Err(format!("`{name}` is {kind}: bundles allow only files"))
}
