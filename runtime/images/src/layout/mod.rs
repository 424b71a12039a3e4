//! Reads OCI image layouts, as directories or tar files, and the archives of `docker save`.

mod archive;
mod docker;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

pub(crate) use self::archive::is_tar;
use self::archive::{Archive, MAX_MEMBERS};
use crate::digest::Digest;
use crate::error::{StoreError, io_error_at};
use crate::files;
use crate::oci::{CONTAINERD_NAME, Descriptor, Index, REF_NAME};
use crate::reference::Reference;

/// Maximum size in bytes of an index, a manifest or an image config.
pub(crate) const MAX_DOCUMENT: u64 = 4 << 20;

/// Maximum nesting depth of image indexes.
pub(crate) const MAX_NESTING: usize = 4;

/// File name suffixes of archives.
const ARCHIVE_SUFFIXES: [&str; 5] = [".tar", ".tar.gz", ".tgz", ".tar.zst", ".tzst"];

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
    /// The blobs of an archive in Docker's format. Empty for an OCI layout.
    converted: BTreeMap<Digest, docker::Blob>,
    /// Pairs of a layer of such an archive and the digest that it must have after decompression.
    diff_ids: BTreeSet<(Digest, Digest)>,
}

/// The manifest that an entry of a layout resolves to on this node.
pub(crate) struct Resolved {
    pub(crate) digest: Digest,
    pub(crate) text: Vec<u8>,
    /// Digests of the multi-platform indexes that lead to the manifest, outermost first.
    pub(crate) indexes: Vec<Digest>,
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
    Tar(Archive),
}

/// Returns whether a directory is an OCI layout rather than a plain directory image.
pub fn is_layout(dir: &Path) -> bool {
    dir.join(MARKER_FILE).is_file()
}

/// Returns the file name of an archive without its suffix, or `None` if the name is not that of an archive.
pub fn archive_stem(path: &Path) -> Option<&str> {
    let name = path.file_name()?.to_str()?;
    ARCHIVE_SUFFIXES.iter().find_map(|suffix| name.strip_suffix(suffix))
}

impl Layout {
    pub(crate) fn open(path: &Path) -> Result<Self, StoreError> {
        Self::open_with(path, Strictness::Lenient)
    }

    pub(crate) fn open_with(path: &Path, strictness: Strictness) -> Result<Self, StoreError> {
        let storage = match path.is_dir() {
            true => Storage::Directory,
            false => Storage::Tar(Archive::open(path, strictness)?),
        };
        let contains = |name| matches!(&storage, Storage::Tar(archive) if archive.contains(name));
        let has_docker_list = strictness == Strictness::Lenient && contains(docker::LIST);
        let needs_index = !has_docker_list || contains(INDEX);
        let (text, index, converted, diff_ids) = Default::default();
        let mut layout = Self { path: path.to_path_buf(), storage, strictness, text, index, converted, diff_ids };
        if needs_index {
            layout.text = layout.document(INDEX)?;
            layout.index = Index::parse(&path.join(INDEX), &layout.text)?;
        }
        // Docker 25 writes both formats, but leaves an image without a name out of the index.
        if has_docker_list && layout.index.manifests.is_empty() {
            let docker::Converted { manifests, blobs, diff_ids, .. } = docker::convert(&layout)?;
            (layout.index.manifests, layout.converted, layout.diff_ids) = (manifests, blobs, diff_ids);
        }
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
            Storage::Tar(archive) => {
                let inside = archive.names().filter_map(|name| name.strip_prefix(dir)?.strip_prefix('/'));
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
        let stem = archive_stem(&self.path).or_else(|| self.path.file_stem()?.to_str())?.to_lowercase();
        let annotated_name = [CONTAINERD_NAME, REF_NAME].into_iter().find_map(|key| manifest.annotations.get(key));
        match annotated_name {
            Some(name) if name.contains(['/', ':', '@']) => name.parse().ok(),
            Some(tag) => format!("{stem}:{tag}").parse().ok(),
            None if is_only_image => stem.parse().ok(),
            None => None,
        }
    }

    /// Resolves an entry, through any multi-platform indexes, to the manifest for this node.
    ///
    /// The size of an entry that is known only by its digest may be 0.
    pub(crate) fn resolve(&self, entry: &Descriptor) -> Result<Resolved, StoreError> {
        let (mut descriptor, mut indexes) = (entry.clone(), Vec::new());
        for _ in 0..MAX_NESTING {
            let text = self.verified_document(descriptor.digest)?;
            if descriptor.size != 0 && descriptor.size != text.len() as u64 {
                return Err(wrong_size(&self.path, &descriptor, text.len() as u64));
            }
            if !descriptor.is_index() {
                return Ok(Resolved { digest: descriptor.digest, text, indexes });
            }
            indexes.push(descriptor.digest);
            let index = Index::parse(&self.path, &text)?;
            descriptor = index.choose().map_err(|detail| StoreError::refused(&self.path, detail))?.clone();
        }
        Err(StoreError::refused(&self.path, "image indexes are nested too deeply"))
    }

    /// Returns whether an image of the layout matches `wanted`. A digest matches the image's manifest and its indexes.
    pub(crate) fn matches(&self, wanted: &Reference, name: Option<&Reference>, image: &Descriptor) -> bool {
        let Some(digest) = wanted.digest() else { return name.is_some_and(|name| name.tagged() == wanted.tagged()) };
        let has_digest = |found: Resolved| found.digest == digest || found.indexes.contains(&digest);
        image.digest == digest || image.is_index() && self.resolve(image).is_ok_and(has_digest)
    }

    /// Opens a blob. The caller must verify its digest.
    pub(crate) fn blob(&self, digest: Digest) -> Result<Box<dyn Read>, StoreError> {
        let name = match self.converted.get(&digest) {
            Some(docker::Blob::Generated(text)) => return Ok(Box::new(io::Cursor::new(text.clone()))),
            Some(docker::Blob::Member(name)) => name.clone(),
            None => format!("blobs/sha256/{}", digest.hex()),
        };
        self.member(&name).map_err(|error| match error {
            StoreError::Io { source, .. } if source.kind() == io::ErrorKind::NotFound => {
                StoreError::refused(&self.path, format!("blob {digest} is missing; copy the image again"))
            }
            error => error,
        })
    }

    /// Verifies a copy of a layer against the digest that a Docker archive records for its decompressed content.
    pub(crate) fn verify_layer(&self, digest: Digest, copy: &Path) -> Result<(), StoreError> {
        let mut diff_ids = self.diff_ids.iter().filter(|(layer, _)| *layer == digest);
        diff_ids.try_for_each(|(_, diff_id)| docker::verify_diff_id(&self.path, copy, *diff_id))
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
            StoreError::Io { source, .. } if source.kind() == io::ErrorKind::NotFound => StoreError::refused(
                &self.path,
                format!("not an OCI image layout: {name} is missing; if this is an incomplete copy, copy it again"),
            ),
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
            Storage::Tar(archive) => archive.member(name).map_err(io_error_at(&self.path)),
        }
    }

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

/// Returns the error for a blob whose size differs from that in its descriptor.
pub(crate) fn wrong_size(path: &Path, blob: &Descriptor, found: u64) -> StoreError {
    let (digest, size) = (blob.digest, blob.size);
    StoreError::refused(
        path,
        format!("blob {digest} has {found} bytes, but {size} are declared; build the image again"),
    )
}
