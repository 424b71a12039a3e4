//! Receives modules, directory images and bundles from a stream.
//!
//! An uploaded image is named `FILE@DIGEST`, after its file and the digest of the uploaded bytes. That name has no
//! registry and no tag, so an upload cannot replace another image, and no import or pull can replace an upload.

use std::fs::File;
use std::io::{self, Read, Seek as _, Write as _};
use std::path::{Path, PathBuf};

use husk_engine::Image;

use super::{ImageStore, LeasedImage};
use crate::compression::{Compression, read_head};
use crate::digest::{Digest, Hashing};
use crate::disk::Disk;
use crate::error::{StoreError, io_error_at};
use crate::files;
use crate::reference::Reference;
use crate::store::import::{stage_dir_manifest, stage_module_manifest, write_tar};
use crate::store::screening::Omitted;
use crate::store::staging::Staging;

/// Maximum size in bytes of the archive of an uploaded directory or bundle.
pub const MAX_UPLOADED_ARCHIVE: u64 = 4 << 30;

/// The form of an uploaded image.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UploadFormat {
    /// A module in the binary format.
    Module,
    /// A directory, as an uncompressed tar archive.
    Directory,
}

/// A complete upload in the staging directory. It is deleted on drop.
pub struct Received {
    staging: Staging,
    digest: Digest,
    size: u64,
}

impl Received {
    /// Returns the path of the file.
    pub fn path(&self) -> PathBuf {
        self.staging.blob(self.digest)
    }
}

impl UploadFormat {
    /// Checks the first bytes, so that a wrong file is rejected before the rest arrives.
    fn check(self, head: &[u8]) -> Result<(), &'static str> {
        let is_module = head.starts_with(b"\0asm");
        let is_tar = head.get(257..262) == Some(b"ustar") && Compression::detect(head) == Compression::None;

        match self {
            Self::Module if !is_module => Err("not a binary Wasm module; build it for wasm32-wasip2"),
            Self::Directory if is_module || !is_tar => Err("not a directory image; send an uncompressed tar archive"),
            Self::Module | Self::Directory => Ok(()),
        }
    }
}

impl ImageStore {
    /// Returns the free space on the store's file system, in bytes.
    pub fn free_space(&self) -> Option<u64> {
        self.folder().ancestors().find_map(|dir| Disk::from_path(dir).ok()).map(|disk| disk.available)
    }

    /// Copies exactly `size` bytes into the staging directory. `name` is for error messages.
    pub fn receive(&self, name: &Path, size: u64, input: &mut dyn Read) -> Result<Received, StoreError> {
        let staging = Staging::begin(self)?;
        let (digest, received) = staging.copy(input.take(size.saturating_add(1)), u64::MAX, name)?;

        if received != size {
            return Err(StoreError::refused(name, format!("received {received} bytes instead of {size}; try again")));
        }
        Ok(Received { staging, digest, size })
    }

    /// Imports the image of the file or directory `name` from a stream, which must have this digest and size.
    pub fn import_upload(
        &self,
        name: &Path,
        format: UploadFormat,
        expected: Digest,
        size: u64,
        input: &mut dyn Read,
    ) -> Result<(), StoreError> {
        let head = read_head(&mut *input, 512).map_err(io_error_at(name))?;
        format.check(&head).map_err(|detail| StoreError::refused(name, detail))?;

        let Received { staging, digest, size } = self.receive(name, size, &mut head.as_slice().chain(input))?;
        if digest != expected {
            return Err(StoreError::refused(name, format!("received {digest} instead of {expected}; try again")));
        }

        let manifest = match format {
            // The title becomes the program's name, which for a path is the file's name without any extension.
            UploadFormat::Module => stage_module_manifest(&staging, &name.with_extension("wasm"), digest, size)?,
            UploadFormat::Directory => stage_dir_manifest(&staging, digest, size)?,
        };
        let staged = self.validate(staging, manifest, name, &[upload_name(name, digest)], None)?;
        if let Some(detail) = &staged.missing_option {
            return Err(StoreError::refused(name, detail.clone()));
        }
        self.commit_one(staged)
    }

    /// Stores the module or directory at `source` as an upload of `name`, and returns its digest. Nothing is written if
    /// the store has it.
    pub(crate) fn import_copy(&self, name: &Path, source: &Path) -> Result<Digest, StoreError> {
        if !source.is_dir() {
            let module = Image::read_module(source)?;
            let digest = Digest::of(&module);
            if !self.has_upload(name, digest)? {
                self.import_upload(name, UploadFormat::Module, digest, module.len() as u64, &mut module.as_slice())?;
            }
            return Ok(digest);
        }

        let (digest, size) = pack(source, &Omitted::default(), &mut io::sink()).map_err(io_error_at(name))?;
        if self.has_upload(name, digest)? {
            return Ok(digest);
        }

        // The archive is on the disk together with its staged copy and its contents.
        let needed = 3 * size;
        if self.free_space().is_some_and(|free| free < needed) {
            return Err(StoreError::refused(name, format!("a copy needs {needed} bytes; free some disk space")));
        }

        let staging = Staging::begin(self)?;
        let mut archive = tempfile::tempfile_in(staging.root()).map_err(io_error_at(name))?;
        let (digest, size) = pack(source, &Omitted::default(), &mut archive).map_err(io_error_at(name))?;
        archive.rewind().map_err(io_error_at(name))?;

        self.import_upload(name, UploadFormat::Directory, digest, size, &mut archive)?;
        Ok(digest)
    }

    /// Returns whether the store has an intact upload of this file.
    pub fn has_upload(&self, name: &Path, digest: Digest) -> Result<bool, StoreError> {
        let _lock = self.lock_shared()?;
        let index = self.index()?;

        let record = index.references.get(&upload_name(name, digest)).and_then(|image| index.images.get(image));
        Ok(record.is_some_and(|record| record.blobs.iter().all(|blob| self.checked_blob(*blob).is_ok())))
    }

    /// Opens and leases the upload of a file, if it exists.
    pub(crate) fn open_upload(&self, path: &Path, digest: Digest) -> Result<Option<LeasedImage>, StoreError> {
        let lock = self.lock_shared()?;
        let Some(image) = self.index()?.references.get(&upload_name(path, digest)).copied() else { return Ok(None) };
        drop(lock);

        // The digest of a manifest identifies its image in any repository.
        self.open_leased(&"upload".parse::<Reference>()?.with_digest(image))
    }

    /// Removes the uploads that a crash has interrupted.
    pub fn remove_interrupted_uploads(&self) -> Result<(), StoreError> {
        if self.staging().read_dir().is_ok_and(|mut entries| entries.next().is_some()) {
            let _lock = self.lock_exclusive()?;
            Staging::sweep(&self.staging());
        }
        Ok(())
    }
}

/// Returns the name under which a path is uploaded: its last component.
pub fn upload_file_name(path: &Path) -> &str {
    path.file_name().and_then(|name| name.to_str()).unwrap_or("image")
}

fn upload_name(path: &Path, digest: Digest) -> String {
    format!("{}@{digest}", upload_file_name(path))
}

/// Packs a directory into a temporary file for an upload. Equal contents give equal digests.
pub fn pack_directory(dir: &Path, omitted: &Omitted) -> io::Result<(File, Digest)> {
    let mut file = tempfile::tempfile()?;
    let (digest, _) = pack(dir, omitted, &mut file)?;
    Ok((file, digest))
}

/// Writes the archive of a directory, and returns its digest and size.
fn pack(dir: &Path, omitted: &Omitted, output: &mut dyn io::Write) -> io::Result<(Digest, u64)> {
    husk_util::check_size(files::dir_size(dir), MAX_UPLOADED_ARCHIVE)?;

    let mut writer = Hashing::new(output);
    write_tar(dir, omitted, &mut writer)?;
    writer.flush()?;
    Ok(writer.finish())
}
