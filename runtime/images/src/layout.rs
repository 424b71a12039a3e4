//! Reads OCI image layouts, as directories or tar files.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::{self, Read, Seek as _, SeekFrom};
use std::path::{Component, Path, PathBuf};

use tar::EntryType;

use crate::digest::Digest;
use crate::error::{StoreError, io_error_at};
use crate::files;
use crate::oci::{CONTAINERD_NAME, Descriptor, Index, REF_NAME};
use crate::reference::Reference;

/// Maximum size in bytes of an index, a manifest or an image config.
pub(crate) const MAX_DOCUMENT: u64 = 4 << 20;

/// Maximum number of members in a tar file.
const MAX_MEMBERS: usize = 100_000;

/// Marker file that identifies a directory as a layout.
const MARKER_FILE: &str = "oci-layout";
const INDEX: &str = "index.json";

/// An open OCI image layout.
pub(crate) struct Layout {
    path: PathBuf,
    storage: Storage,
    strictness: Strictness,
    text: Vec<u8>,
    index: Index,
}

/// How to treat unexpected entries in a layout.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Strictness {
    /// Ignore entries that are not needed.
    Lenient,
    /// Reject links, devices, paths that escape the layout, and duplicate names. These do not occur by accident.
    Strict,
}

enum Storage {
    Directory,
    Tar(Members),
}

/// Offset and size of each member of a tar file, by name.
type Members = BTreeMap<String, (u64, u64)>;

/// Returns whether a directory is an OCI layout rather than a plain directory image.
pub fn is_layout(dir: &Path) -> bool {
    dir.join(MARKER_FILE).is_file()
}

/// Returns whether a file is a tar archive.
pub(crate) fn is_tar(path: &Path) -> io::Result<bool> {
    let mut head = Vec::new();
    files::open(path)?.take(512).read_to_end(&mut head)?;
    Ok(head.get(257..262) == Some(b"ustar"))
}

impl Layout {
    pub(crate) fn open(path: &Path) -> Result<Self, StoreError> {
        Self::open_with(path, Strictness::Lenient)
    }

    pub(crate) fn open_with(path: &Path, strictness: Strictness) -> Result<Self, StoreError> {
        let storage = match path.is_dir() {
            true => Storage::Directory,
            false => Storage::Tar(members(path, strictness)?),
        };
        let mut layout =
            Self { path: path.to_path_buf(), storage, strictness, text: Vec::new(), index: Index::default() };
        layout.text = layout.document(INDEX)?;
        layout.index = Index::parse(&path.join(INDEX), &layout.text)?;
        Ok(layout)
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    pub(crate) fn index(&self) -> &Index {
        &self.index
    }

    /// Returns the exact bytes of the index.
    pub(crate) fn index_text(&self) -> &[u8] {
        &self.text
    }

    /// Returns the names of the files in a subdirectory of the layout.
    pub(crate) fn names_in(&self, dir: &str) -> Result<BTreeSet<String>, StoreError> {
        match &self.storage {
            Storage::Directory => {
                let path = self.path.join(dir);
                let entries = match fs::read_dir(&path) {
                    Ok(entries) => entries,
                    Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(BTreeSet::new()),
                    Err(error) => return Err(io_error_at(&path)(error)),
                };
                let names =
                    entries.take(MAX_MEMBERS).map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned()));
                names.collect::<io::Result<_>>().map_err(io_error_at(&path))
            }
            Storage::Tar(members) => {
                let inside = members.keys().filter_map(|name| name.strip_prefix(dir)?.strip_prefix('/'));
                Ok(inside.filter(|name| !name.contains('/')).map(str::to_owned).collect())
            }
        }
    }

    /// Returns the layout's images with their names.
    pub(crate) fn images(&self) -> Vec<(Option<Reference>, Descriptor)> {
        let images = self.index.manifests.iter().filter(|manifest| manifest.is_image());
        let images: Vec<&Descriptor> = images.collect();
        let is_only_image = images.len() == 1;
        images.into_iter().map(|manifest| (self.name(manifest, is_only_image), manifest.clone())).collect()
    }

    /// Returns the name of an image. The annotation is either a full name or a tag, which is appended to the layout's
    /// file stem. A sole image without an annotation is named after the file stem.
    fn name(&self, manifest: &Descriptor, is_only_image: bool) -> Option<Reference> {
        let stem = self.path.file_stem()?.to_str()?.to_lowercase();
        let annotated_name = [CONTAINERD_NAME, REF_NAME].into_iter().find_map(|key| manifest.annotations.get(key));
        match annotated_name {
            Some(name) if name.contains(['/', ':', '@']) => name.parse().ok(),
            Some(tag) => format!("{stem}:{tag}").parse().ok(),
            None if is_only_image => stem.parse().ok(),
            None => None,
        }
    }

    /// Opens a blob. The caller must verify its digest.
    pub(crate) fn blob(&self, digest: Digest) -> Result<Box<dyn Read>, StoreError> {
        let name = format!("blobs/sha256/{}", digest.hex());
        self.member(&name).map_err(|error| match error {
            StoreError::Io { source, .. } if source.kind() == io::ErrorKind::NotFound => {
                StoreError::refused(&self.path, format!("blob {digest} is missing; copy the image again"))
            }
            error => error,
        })
    }

    /// Reads a document blob and verifies its digest.
    pub(crate) fn verified_document(&self, digest: Digest) -> Result<Vec<u8>, StoreError> {
        let mut bytes = Vec::new();
        self.blob(digest)?.take(MAX_DOCUMENT + 1).read_to_end(&mut bytes).map_err(io_error_at(&self.path))?;
        if bytes.len() as u64 > MAX_DOCUMENT {
            return Err(StoreError::refused(&self.path, format!("{digest} is bigger than {MAX_DOCUMENT} bytes")));
        }
        match Digest::of(&bytes) {
            found if found == digest => Ok(bytes),
            found => Err(wrong_digest(&self.path, digest, found)),
        }
    }

    /// Reads a required metadata file of the layout.
    pub(crate) fn document(&self, name: &str) -> Result<Vec<u8>, StoreError> {
        let mut bytes = Vec::new();
        let member = self.member(name).map_err(|error| match error {
            StoreError::Io { source, .. } if source.kind() == io::ErrorKind::NotFound => {
                StoreError::refused(&self.path, format!("not an OCI image layout: {name} is missing"))
            }
            error => error,
        })?;
        member.take(MAX_DOCUMENT + 1).read_to_end(&mut bytes).map_err(io_error_at(&self.path))?;
        match bytes.len() as u64 > MAX_DOCUMENT {
            true => Err(StoreError::refused(&self.path, format!("{name} is bigger than {MAX_DOCUMENT} bytes"))),
            false => Ok(bytes),
        }
    }

    fn member(&self, name: &str) -> Result<Box<dyn Read>, StoreError> {
        self.member_with_size(name).map(|(_, member)| member)
    }

    /// Returns the current size of a file in the layout and a reader for it.
    pub(crate) fn member_with_size(&self, name: &str) -> Result<(u64, Box<dyn Read>), StoreError> {
        match &self.storage {
            Storage::Directory => {
                let path = self.path.join(name);
                if self.strictness == Strictness::Strict {
                    self.reject_symlinks(name)?;
                }
                let file = files::open(&path).map_err(io_error_at(&path))?;
                let size = file.metadata().map_err(io_error_at(&path))?.len();
                Ok((size, Box::new(file.take(size))))
            }
            Storage::Tar(members) => {
                let missing = || io_error_at(&self.path)(io::ErrorKind::NotFound.into());
                let (start, size) = members.get(name).copied().ok_or_else(missing)?;
                let mut file = files::open(&self.path).map_err(io_error_at(&self.path))?;
                file.seek(SeekFrom::Start(start)).map_err(io_error_at(&self.path))?;
                Ok((size, Box::new(file.take(size))))
            }
        }
    }
}

impl Layout {
    /// Rejects a path if it or one of its parent directories is a symlink.
    fn reject_symlinks(&self, name: &str) -> Result<(), StoreError> {
        let parts: Vec<&Path> = Path::new(name).ancestors().filter(|part| !part.as_os_str().is_empty()).collect();
        for part in parts {
            let path = self.path.join(part);
            if fs::symlink_metadata(&path).map_err(io_error_at(&path))?.is_symlink() {
                return Err(StoreError::refused(&path, "is a symlink; copy the files themselves"));
            }
        }
        Ok(())
    }
}

/// Returns the error for a blob whose content does not match its digest.
pub(crate) fn wrong_digest(path: &Path, expected: Digest, found: Digest) -> StoreError {
    StoreError::refused(
        path,
        format!("blob {expected} has the digest {found}: it was damaged or changed; copy the image again"),
    )
}

/// Lists a tar file without extracting it. Headers are read raw, because a long-name extension is a member of unbounded
/// size, and no name in a layout needs one.
fn members(path: &Path, strictness: Strictness) -> Result<Members, StoreError> {
    let broken = |error: io::Error| StoreError::refused(path, format!("invalid or truncated tar file: {error}"));
    let refused = |detail: String| StoreError::refused(path, detail);
    let mut archive = tar::Archive::new(files::open(path).map_err(io_error_at(path))?);
    let length = File::open(path).and_then(|file| file.metadata()).map_err(io_error_at(path))?.len();
    let mut members = BTreeMap::new();
    for (n, entry) in archive.entries_with_seek().map_err(broken)?.raw(true).enumerate() {
        let entry = entry.map_err(broken)?;
        if n >= MAX_MEMBERS {
            return Err(refused(format!("the tar file has more than {MAX_MEMBERS} members")));
        }
        let name = String::from_utf8_lossy(&entry.path_bytes()).trim_start_matches("./").to_owned();
        let (start, size) = (entry.raw_file_position(), entry.size());
        if start.checked_add(size).is_none_or(|end| end > length) {
            return Err(refused(format!("the tar file is truncated within {name}; copy it again")));
        }
        let kind = member_kind(entry.header().entry_type());
        if strictness == Strictness::Strict {
            let escapes = Path::new(&name).components().any(|part| !matches!(part, Component::Normal(_)));
            let is_duplicate = matches!(kind, Member::File) && members.contains_key(&name);
            match kind {
                Member::Other(kind) => return Err(refused(format!("`{name}` is {kind}: bundles allow only files"))),
                Member::File | Member::Directory if escapes && !name.is_empty() => {
                    return Err(refused(format!("the path `{name}` leads out of the bundle")));
                }
                Member::File if is_duplicate => return Err(refused(format!("`{name}` occurs twice"))),
                Member::File | Member::Directory | Member::ExtendedHeader => {}
            }
        }
        if matches!(kind, Member::File) {
            members.insert(name, (start, size));
        }
    }
    Ok(members)
}

/// Kind of a tar member.
enum Member {
    File,
    Directory,
    /// An extended header that describes the following members.
    ExtendedHeader,
    Other(&'static str),
}

fn member_kind(kind: EntryType) -> Member {
    match kind {
        EntryType::Regular | EntryType::Continuous => Member::File,
        EntryType::Directory => Member::Directory,
        EntryType::XHeader | EntryType::XGlobalHeader => Member::ExtendedHeader,
        EntryType::Link | EntryType::Symlink => Member::Other("a link"),
        EntryType::Char | EntryType::Block => Member::Other("a device"),
        EntryType::Fifo => Member::Other("a pipe"),
        EntryType::GNUSparse => Member::Other("a sparse file"),
        EntryType::GNULongName | EntryType::GNULongLink => Member::Other("a name that is too long"),
        _ => Member::Other("of an unknown kind"),
    }
}
