//! The staging directory of an import, which stays private until the image is complete.

use std::fs::{self, File, Permissions};
use std::io::{self, Read, Write as _};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use husk_util::Shortage;
use tempfile::TempDir;

use crate::digest::{Digest, Hashing};
use crate::error::{StoreError, io_error_at};
use crate::oci::layer::Content;
use crate::oci::{Descriptor, Manifest};
use crate::store::ImageStore;
use crate::unpack::Unpacker;
use crate::{files, lease, tree};

/// File that is locked for the duration of the import.
const OWNER: &str = "owner";

/// The staging directory of one import. It is deleted on drop.
pub(crate) struct Staging {
    dir: TempDir,
    _owner: File,
}

impl Staging {
    pub(crate) fn begin(store: &ImageStore) -> Result<Self, StoreError> {
        // Sweep first, because leftovers from a power loss may occupy space that this import needs. The lock prevents
        // other sweeps until the owner file is locked.
        let _lock = store.lock_swept()?;
        let staging_dir = store.staging();
        let begin = || {
            let dir = tempfile::Builder::new().tempdir_in(&staging_dir)?;
            let owner = files::create(&dir.path().join(OWNER))?;
            owner.lock()?;
            files::make_dir(&dir.path().join("blobs"))?;
            let root = dir.path().join("root");
            files::make_dir(&root)?;
            // Only the agent can traverse the parent directories, and guests that run as other users must be able to
            // enter the root.
            fs::set_permissions(&root, Permissions::from_mode(0o755))?;
            Ok(Self { dir, _owner: owner })
        };
        begin().map_err(io_error_at(&staging_dir))
    }

    /// Removes the staging directories of imports that have died. The store must be locked.
    pub(crate) fn sweep(staging_dir: &Path) {
        for entry in fs::read_dir(staging_dir).into_iter().flatten().flatten() {
            let alive = lease::may_be_locked(&entry.path().join(OWNER));
            if !alive && let Err(error) = files::remove(&entry.path()) {
                tracing::warn!("failed to remove {}: {error}", entry.path().display());
            }
        }
    }

    pub(crate) fn blob(&self, digest: Digest) -> PathBuf {
        self.dir.path().join("blobs").join(digest.hex())
    }

    /// Returns the directory of the image's unpacked files.
    pub(crate) fn root(&self) -> PathBuf {
        self.dir.path().join("root")
    }

    /// Stages a blob from memory.
    pub(crate) fn put(&self, media_type: &str, bytes: &[u8]) -> Result<Descriptor, StoreError> {
        let digest = Digest::of(bytes);
        let path = self.blob(digest);
        if !path.exists() {
            files::write(&path, bytes).map_err(io_error_at(&path))?;
        }
        Ok(Descriptor::new(media_type, digest, bytes.len() as u64))
    }

    /// Stages a blob of at most `limit` bytes under its computed digest. `from` is the source path, for error messages.
    pub(crate) fn copy(&self, content: impl Read, limit: u64, from: &Path) -> Result<(Digest, u64), StoreError> {
        let new = self.dir.path().join("new");
        let mut file = files::create(&new).map_err(io_error_at(&new))?;
        let mut reader = Hashing::new(content.take(limit.saturating_add(1)));
        io::copy(&mut reader, &mut file).map_err(io_error_at(from))?;
        file.flush().and_then(|()| file.sync_all()).map_err(io_error_at(&new))?;
        let (digest, bytes) = reader.finish();
        if bytes > limit {
            return Err(StoreError::refused(from, format!("bigger than this node's limit of {limit} bytes")));
        }
        fs::rename(&new, self.blob(digest)).map_err(io_error_at(&new))?;
        Ok((digest, bytes))
    }

    /// Unpacks the image's layers and creates its working directory. Returns the digest of the file tree.
    pub(crate) fn unpack(
        &self,
        manifest: &Manifest,
        working_dir: Option<&str>,
        layer: impl Fn(&Descriptor) -> Result<PathBuf, StoreError>,
    ) -> Result<Digest, StoreError> {
        let root = self.root();
        let mut unpacker = Unpacker::new(&root).map_err(io_error_at(&root))?;
        for (n, descriptor) in manifest.files() {
            let path = layer(descriptor)?;
            let refused = |detail: String| StoreError::refused(&path, format!("layer {}: {detail}", descriptor.digest));
            let mut file = files::open(&path).map_err(io_error_at(&path))?;
            let content = Content::detect(manifest, descriptor, &mut file);
            let added = content.and_then(|content| unpacker.add(file, content, &manifest.module_name(n)));
            added.map_err(|error| {
                if Shortage::from_error(&error).is_some() {
                    io_error_at(&root)(error)
                } else {
                    refused(error.to_string())
                }
            })?;
        }
        working_dir.map_or(Ok(()), |path| unpacker.ensure_dir(path)).map_err(io_error_at(&root))?;
        tree::digest(&root).map_err(io_error_at(&root))
    }

    /// Moves the unpacked tree, whose digest is `files`, into the store. The store must be locked.
    pub(crate) fn move_root_into_store(&self, to: &Path, files: Digest) -> Result<(), StoreError> {
        // Keep an identical tree, because pods may have it open and would be left with an empty directory.
        let is_intact = || tree::digest(to).is_ok_and(|found| found == files);
        if is_intact() || self.replace_files(&self.root(), to).is_ok() && is_intact() {
            return Ok(());
        }
        files::remove(to).and_then(|()| fs::rename(self.root(), to)).map_err(io_error_at(to))
    }

    /// Links the files of the tree `from` over those of `to`, whose directories stay.
    fn replace_files(&self, from: &Path, to: &Path) -> io::Result<()> {
        if !to.symlink_metadata()?.is_dir() {
            return Err(io::ErrorKind::NotADirectory.into());
        }

        let link = self.dir.path().join("link");
        for entry in fs::read_dir(from)? {
            let entry = entry?;
            let target = to.join(entry.file_name());
            if entry.file_type()?.is_dir() {
                self.replace_files(&entry.path(), &target)?;
            } else {
                fs::hard_link(entry.path(), &link)?;
                fs::rename(&link, target)?;
            }
        }
        Ok(())
    }

    /// Moves the blobs and the unpacked tree, if any, into the store. The store must be locked.
    pub(crate) fn move_into_store(
        self,
        store: &ImageStore,
        digest: Digest,
        files: Option<Digest>,
    ) -> Result<Manifest, StoreError> {
        let blobs = self.dir.path().join("blobs");
        for entry in fs::read_dir(&blobs).map_err(io_error_at(&blobs))? {
            let entry = entry.map_err(io_error_at(&blobs))?;
            fs::rename(entry.path(), store.blobs().join(entry.file_name())).map_err(io_error_at(&store.blobs()))?;
        }
        files::sync_dir(&store.blobs()).map_err(io_error_at(&store.blobs()))?;
        let text = fs::read(store.blob(digest)).map_err(io_error_at(&store.blob(digest)))?;
        let manifest = Manifest::parse(&text).map_err(|detail| StoreError::damaged(digest, detail))?;
        for blob in manifest.blobs() {
            let path = store.blob(blob.digest);
            if !path.is_file() {
                return Err(StoreError::refused(&path, "removed while the image was imported; import it again"));
            }
        }
        if let Some(files) = files {
            self.move_root_into_store(&store.root(digest), files)?;
        }
        Ok(manifest)
    }

    /// Returns the path of the staging directory, for error messages.
    pub(crate) fn path(&self) -> &Path {
        self.dir.path()
    }

    /// Returns the path of a scratch file.
    pub(crate) fn scratch(&self) -> PathBuf {
        self.dir.path().join("scratch")
    }
}
