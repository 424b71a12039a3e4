//! Imports images into the store from an OCI layout, a Docker archive, a Wasm file, or a directory of modules and files.
//!
//! Input is validated before it enters the store: each blob against its digest and size, and the image by opening it.
//! An image that this node cannot run is thus rejected at import and not when a pod starts.

use std::collections::BTreeSet;
use std::fs;
use std::io::{self, Read, Write as _};
use std::path::{Path, PathBuf};

use cap_std::fs::{Dir, OpenOptions, OpenOptionsExt as _};
use husk_engine::{Image, ImageError, Metering};
use husk_util::Shortage;
use rustix::fs::OFlags;
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::access::ImageAccess;
use crate::code::{AcceptedCode, CodeSelection, metering_name};
use crate::digest::Digest;
use crate::error::{StoreError, io_error_at};
use crate::files;
use crate::layout::{Layout, MAX_DOCUMENT, Resolved, is_layout, is_tar, wrong_digest, wrong_size};
use crate::message::one_line;
use crate::names::NO_LINUX_IMAGES;
use crate::oci::{CONFIG, Descriptor, MANIFEST, Manifest, TAR_LAYER, TITLE, WASM_CONFIG, WASM_LAYER};
use crate::reference::Reference;
use crate::store::screening::Omitted;
use crate::store::staging::Staging;
use crate::store::{ImageStore, layer_limit};

/// Result of importing an image.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Imported {
    /// Digest of the image manifest.
    pub digest: Digest,
    /// Names that refer to the image after the import.
    pub names: Vec<String>,
    /// Warnings about omitted files, ignored precompiled code, and modules that cannot run without it.
    pub notes: Vec<String>,
}

/// An image that has passed validation but is not yet committed to the store.
pub(crate) struct Staged {
    pub(crate) staging: Staging,
    pub(crate) digest: Digest,
    /// Digest of the unpacked file tree. `None` if the image is a single module.
    pub(crate) files: Option<Digest>,
    pub(crate) names: Vec<String>,
    /// Names with the digests of the multi-platform indexes that lead to the image.
    pub(crate) index_names: Vec<String>,
    /// Digests of the image's modules.
    modules: Vec<Digest>,
    /// Accepted precompiled code.
    pub(crate) code: Vec<AcceptedCode>,
    pub(crate) signed_by: Option<Digest>,
    /// All trusted keys that have signed the image, if there may be several.
    pub(crate) signers: Vec<Digest>,
    pub(crate) access: ImageAccess,
    notes: Vec<String>,
    /// The cause and the remedy, if the image needs an option that this build lacks.
    pub(crate) missing_option: Option<String>,
}

/// A source that can be imported as one image.
pub(crate) enum Origin<'a> {
    Layout(&'a Layout, Descriptor),
    Module(&'a Path),
    Directory(&'a Path, &'a Omitted),
}

impl ImageStore {
    /// Imports an OCI layout (a directory or a tar file), an archive from `docker save`, a Wasm file, or a directory of
    /// modules and files. A tar file may be compressed with gzip or zstd.
    ///
    /// From a layout, imports the images that match `name`, or all if it is `None`. A file or directory imported
    /// without a name is named after its file name. If the disk is full, unused images are removed and the import is
    /// retried.
    pub fn import(&self, path: &Path, name: Option<&str>) -> Result<Vec<Imported>, StoreError> {
        match self.import_once(path, name) {
            Err(error) if self.prune_if_disk_full(&error) => self.import_once(path, name),
            imported => imported,
        }
    }

    fn import_once(&self, path: &Path, name: Option<&str>) -> Result<Vec<Imported>, StoreError> {
        let wanted: Option<Reference> = name.map(str::parse).transpose()?;
        let is_dir = fs::metadata(path).map_err(io_error_at(path))?.is_dir();
        let is_oci_layout = if is_dir { is_layout(path) } else { is_tar(path).map_err(io_error_at(path))? };
        if is_oci_layout {
            return self.import_layout(&Layout::open(path)?, wanted);
        }
        let reference = match wanted {
            Some(reference) => reference,
            None => named_after(path)
                .ok_or_else(|| StoreError::refused(path, "the file name is not a valid image name; specify a name"))?,
        };

        let omitted = if is_dir { Omitted::screen(path).map_err(io_error_at(path))? } else { Omitted::default() };
        let origin = if is_dir { Origin::Directory(path, &omitted) } else { Origin::Module(path) };
        let mut imported = self.import_as(&origin, &[reference.tagged()], Some(&reference))?;
        imported.notes.extend(omitted.warning());
        Ok(vec![imported])
    }

    fn import_layout(&self, layout: &Layout, wanted: Option<Reference>) -> Result<Vec<Imported>, StoreError> {
        let images = layout.images();
        let is_wanted = |(name, image): &&(Option<Reference>, Descriptor)| {
            wanted.as_ref().is_none_or(|wanted| layout.matches(wanted, name.as_ref(), image))
        };
        let named: Vec<_> = images.iter().filter(is_wanted).collect();
        let chosen: Vec<(Option<Reference>, Descriptor)> = match (&wanted, named.is_empty(), images.as_slice()) {
            (_, false, _) => named.into_iter().cloned().collect(),
            // A layout's only image gets the requested name.
            (Some(reference), true, [(_, only)]) => vec![(Some(reference.clone()), only.clone())],
            (_, true, []) => return Err(StoreError::refused(layout.path(), "contains no image")),
            (_, true, several) => {
                let known: Vec<_> = several.iter().flat_map(|(name, _)| name).map(Reference::to_string).collect();
                let detail = format!("contains no image of that name; available: {}", known.join(", "));
                return Err(StoreError::refused(layout.path(), detail));
            }
        };
        let import = |(name, descriptor): (Option<Reference>, Descriptor)| {
            let names: Vec<String> = name.iter().map(Reference::tagged).collect();
            self.import_as(&Origin::Layout(layout, descriptor), &names, name.as_ref().or(wanted.as_ref()))
        };
        chosen.into_iter().map(import).collect()
    }

    /// Imports one image under the given names. The digests of its indexes are recorded under `repository`.
    pub(crate) fn import_as(
        &self,
        origin: &Origin<'_>,
        names: &[String],
        repository: Option<&Reference>,
    ) -> Result<Imported, StoreError> {
        let mut staged = self.stage(origin, names, None)?;
        if let Some((repository, resolved)) = repository.zip(origin.resolve()?) {
            staged.index_names = repository.image_ids(&resolved.indexes);
        }
        let imported = staged.imported();
        self.commit_one(staged)?;
        Ok(imported)
    }

    /// Stages and validates an image without committing it. `signed_by` is the trusted key that signed it, if any.
    pub(crate) fn stage(
        &self,
        origin: &Origin<'_>,
        names: &[String],
        signed_by: Option<Digest>,
    ) -> Result<Staged, StoreError> {
        self.check_signed(origin.path(), signed_by)?;
        let staging = Staging::begin(self)?;
        let digest = match origin {
            Origin::Layout(layout, descriptor) => {
                self.stage_layout(&staging, layout, descriptor, signed_by.is_some())?
            }
            Origin::Module(path) => stage_module(&staging, path)?,
            Origin::Directory(path, omitted) => stage_dir(&staging, path, omitted)?,
        };
        self.validate(staging, digest, origin.path(), names, signed_by)
    }

    /// Validates that the staged blobs form a runnable image. `from` is the source path, for error messages.
    pub(crate) fn validate(
        &self,
        staging: Staging,
        digest: Digest,
        from: &Path,
        names: &[String],
        signed_by: Option<Digest>,
    ) -> Result<Staged, StoreError> {
        self.check_signed(from, signed_by)?;
        let find = |blob: Digest| {
            let staged = staging.blob(blob);
            if staged.exists() { staged } else { self.blob(blob) }
        };
        let document = |blob: Digest| {
            let path = find(blob);
            files::read(&path, MAX_DOCUMENT).map_err(io_error_at(&path))
        };
        let manifest = document(digest)?;
        let manifest = Manifest::parse(&manifest).map_err(|detail| StoreError::refused(from, detail))?;
        for blob in manifest.blobs() {
            let path = find(blob.digest);
            let size = fs::metadata(&path).map_err(io_error_at(&path))?.len();
            if size != blob.size {
                return Err(wrong_size(from, blob, size));
            }
        }
        let config = document(manifest.config.digest)?;
        let config = manifest.image_config(&config).map_err(|detail| StoreError::refused(from, detail))?;
        let (image_path, files) = match manifest.only_module() {
            Some(module) => (find(module.digest), None),
            None => {
                let working_dir = config.working_dir.clone();
                let files = staging.unpack(&manifest, working_dir.as_deref(), |layer| Ok(find(layer.digest)));
                (staging.root(), Some(files.map_err(|error| with_source_path(error, from))?))
            }
        };
        let image = Image::open_with(image_path, config).map_err(|error| invalid_image_error(from, &staging, error))?;
        let code =
            CodeSelection::new(&manifest, signed_by.is_some()).map_err(|detail| StoreError::refused(from, detail))?;
        let missing_option = image.missing_option();
        let mut notes = code.notes(&image);
        notes.extend(missing_option.iter().map(|detail| format!("the image {detail}")));
        let modules = image.module_files().map(|(_, module)| module.into()).collect();
        let (names, index_names) = (names.to_vec(), Vec::new());
        Ok(Staged {
            staging,
            digest,
            files,
            names,
            index_names,
            modules,
            code: code.accepted,
            signed_by,
            signers: Vec::new(),
            access: ImageAccess::Imported,
            notes,
            missing_option,
        })
    }

    /// Rejects an unsigned image if the store requires signatures.
    pub(crate) fn check_signed(&self, from: &Path, signed_by: Option<Digest>) -> Result<(), StoreError> {
        match signed_by.is_none() && self.is_signed_only() {
            true => Err(StoreError::NotSigned { path: from.to_path_buf() }),
            false => Ok(()),
        }
    }

    /// Stages the blobs of an image that are not yet in the store.
    fn stage_layout(
        &self,
        staging: &Staging,
        layout: &Layout,
        top: &Descriptor,
        is_signed: bool,
    ) -> Result<Digest, StoreError> {
        let Resolved { digest, text, .. } = layout.resolve(top)?;
        staging.put(MANIFEST, &text)?;
        let manifest = Manifest::parse(&text).map_err(|detail| StoreError::refused(layout.path(), detail))?;
        let refused = |detail: String| StoreError::refused(layout.path(), detail);
        let code = CodeSelection::new(&manifest, is_signed).map_err(refused)?;
        let code = manifest.code().filter(|layer| code.keeps(layer.digest));
        let mut seen = BTreeSet::new();
        for (n, blob) in manifest.blobs().chain(code).enumerate() {
            // The first blob is the config, and the others are layers.
            let limit = if n == 0 { MAX_DOCUMENT } else { layer_limit(blob).map_err(refused)? };
            if blob.size > limit {
                let detail = format!("blob {} is bigger than this node's limit of {limit} bytes", blob.digest);
                return Err(refused(detail));
            }
            if !seen.insert(blob.digest) || staging.blob(blob.digest).exists() {
                continue;
            }
            if let Ok(stored) = self.checked_blob(blob.digest) {
                layout.verify_layer(blob.digest, &stored)?;
                continue;
            }
            // Read one extra byte to detect a blob that is longer than declared.
            let content = layout.blob(blob.digest)?.take(blob.size.saturating_add(1));
            let (found, bytes) = staging.copy(content, u64::MAX, layout.path())?;
            if found != blob.digest {
                let detail =
                    format!("blob {} is truncated: {bytes} bytes of {}; copy the image again", blob.digest, blob.size);
                return Err(match bytes < blob.size {
                    true => refused(detail),
                    false => wrong_digest(layout.path(), blob.digest, found),
                });
            }
            if bytes != blob.size {
                return Err(wrong_size(layout.path(), blob, bytes));
            }
            layout.verify_layer(blob.digest, &staging.blob(blob.digest))?;
        }
        Ok(digest)
    }
}

impl Staged {
    /// Returns whether every module has precompiled code for this metering mode.
    pub(crate) fn has_code(&self, metering: Metering) -> bool {
        self.has_code_named(metering_name(metering))
    }

    /// Like [`has_code`](Self::has_code), for the name of a metering mode.
    pub(crate) fn has_code_named(&self, metering: &str) -> bool {
        self.modules.iter().all(|module| {
            self.code.iter().any(|code| code.module == *module && code.runs_on(husk_engine::ENGINE_VERSION, metering))
        })
    }

    pub(crate) fn imported(&self) -> Imported {
        Imported { digest: self.digest, names: self.names.clone(), notes: self.notes.clone() }
    }
}

impl Origin<'_> {
    fn path(&self) -> &Path {
        match self {
            Self::Layout(layout, _) => layout.path(),
            Self::Module(path) | Self::Directory(path, _) => path,
        }
    }

    /// Returns the manifest that the import would produce, if it is known without reading all content.
    pub(crate) fn resolve(&self) -> Result<Option<Resolved>, StoreError> {
        match self {
            Self::Layout(layout, descriptor) => layout.resolve(descriptor).map(Some),
            Self::Module(_) | Self::Directory(..) => Ok(None),
        }
    }
}

/// Derives an image name from a file name: `web.wasm` and `web` both become `docker.io/library/web:latest`.
pub(crate) fn named_after(path: &Path) -> Option<Reference> {
    let name = path.file_name()?.to_str()?;
    let name = [".wasm", ".wat"].iter().find_map(|suffix| name.strip_suffix(suffix)).unwrap_or(name);
    name.to_lowercase().parse().ok()
}

fn stage_module(staging: &Staging, path: &Path) -> Result<Digest, StoreError> {
    let (digest, size) = staging.copy(files::open(path).map_err(io_error_at(path))?, Image::MAX_MODULE, path)?;
    stage_module_manifest(staging, path, digest, size)
}

/// Stages the manifest for a staged module, whose title is the file name of `path`.
pub(crate) fn stage_module_manifest(
    staging: &Staging,
    path: &Path,
    digest: Digest,
    size: u64,
) -> Result<Digest, StoreError> {
    let mut layer = Descriptor::new(WASM_LAYER, digest, size);
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    layer.annotations.insert(TITLE.into(), name.into_owned());
    let config = json!({ "architecture": "wasm", "os": "wasip2", "layerDigests": [digest] });
    let config = staging.put(WASM_CONFIG, config.to_string().as_bytes())?;
    stage_manifest(staging, config, layer)
}

fn stage_dir(staging: &Staging, path: &Path, omitted: &Omitted) -> Result<Digest, StoreError> {
    let tar = staging.scratch();
    let file = files::create(&tar).map_err(io_error_at(&tar))?;
    write_tar(path, omitted, &mut &file).map_err(io_error_at(path))?;
    let (digest, size) = staging.copy(files::open(&tar).map_err(io_error_at(&tar))?, u64::MAX, path)?;
    files::remove(&tar).map_err(io_error_at(&tar))?;
    stage_dir_manifest(staging, digest, size)
}

/// Stages the manifest for the staged archive of a directory.
pub(crate) fn stage_dir_manifest(staging: &Staging, digest: Digest, size: u64) -> Result<Digest, StoreError> {
    let rootfs = json!({ "type": "layers", "diff_ids": [digest] });
    let config = json!({ "architecture": "wasm", "os": "wasip2", "config": {}, "rootfs": rootfs });
    let config = staging.put(CONFIG, config.to_string().as_bytes())?;
    stage_manifest(staging, config, Descriptor::new(TAR_LAYER, digest, size))
}

fn stage_manifest(staging: &Staging, config: Descriptor, layer: Descriptor) -> Result<Digest, StoreError> {
    let (schema_version, media_type, layers) = (2, MANIFEST.into(), vec![layer]);
    let manifest = Manifest { schema_version, media_type, artifact_type: None, config, layers };
    let text = serde_json::to_vec(&manifest).map_err(|error| StoreError::refused(Path::new(""), error.to_string()))?;
    Ok(staging.put(MANIFEST, &text)?.digest)
}

/// Writes a directory as a tar file, sorted and without timestamps or owners, so that the same files yield the same
/// image on every node.
pub(crate) fn write_tar(dir: &Path, omitted: &Omitted, to: &mut dyn io::Write) -> io::Result<()> {
    let mut tar = tar::Builder::new(io::BufWriter::new(to));
    // The position of holes depends on the file system and on how the file was copied.
    tar.sparse(false);
    tar.mode(tar::HeaderMode::Deterministic);

    // A pod may be replacing entries with symlinks, so each is resolved without leaving the directory.
    let root = Dir::open_ambient_dir(dir, cap_std::ambient_authority())?;
    let mut read = OpenOptions::new();
    read.read(true).custom_flags((OFlags::NONBLOCK | OFlags::NOCTTY).bits().cast_signed());

    let mut dir_header = tar::Header::new_gnu();
    dir_header.set_metadata_in_mode(&fs::metadata(dir)?, tar::HeaderMode::Deterministic);
    let mut link_header = dir_header.clone();
    link_header.set_entry_type(tar::EntryType::Symlink);

    let mut pending = children(&root, Path::new(""))?;
    while let Some(name) = pending.pop() {
        if omitted.contains(&name) {
            continue;
        }

        let kind = root.symlink_metadata(&name)?.file_type();
        if kind.is_dir() {
            tar.append_data(&mut dir_header.clone(), &name, io::empty())?;
            pending.append(&mut children(&root, &name)?);
        } else if kind.is_file() {
            tar.append_file(&name, &mut root.open_with(&name, &read)?.into_std())?;
        } else if kind.is_symlink() {
            tar.append_link(&mut link_header.clone(), &name, root.read_link_contents(&name)?)?;
        }
    }
    tar.into_inner()?.flush()
}

/// Returns the paths of the entries of a directory below `root`, in descending order.
fn children(root: &Dir, dir: &Path) -> io::Result<Vec<PathBuf>> {
    let mut paths = Vec::new();
    for entry in root.read_dir(Path::new(".").join(dir))? {
        paths.push(dir.join(entry?.file_name()));
    }

    paths.sort();
    paths.reverse();
    Ok(paths)
}

/// Replaces the path in a rejection with the source path, because a layer's path in the store means nothing to the
/// user.
fn with_source_path(error: StoreError, from: &Path) -> StoreError {
    match error {
        StoreError::Refused { detail, .. } => StoreError::refused(from, detail),
        error => error,
    }
}

fn invalid_image_error(from: &Path, staging: &Staging, mut error: ImageError) -> StoreError {
    if Shortage::from_cause(&error).is_some() {
        return error.into();
    }

    // No message may quote a blob. A `.wat` file is source code, so its author does get the parser's message.
    match &mut error {
        ImageError::NotWasm { found, .. } if found.starts_with("it begins with") => {
            *found = "it does not begin with the Wasm magic number".into();
        }
        ImageError::Text { detail, .. } if from.extension().is_none_or(|extension| extension != "wat") => {
            let position =
                detail.split_once(": ").map(|(position, _)| position).filter(|text| text.starts_with("line "));
            *detail = format!("invalid WebAssembly text at {}", position.unwrap_or("an unknown position"));
        }
        ImageError::BadEntrypoint { path, .. } if path.ends_with("entrypoint") => {
            let detail = "the first word of the file `entrypoint` is not a Wasm module in this image; give a path \
                          relative to the image";
            return StoreError::refused(from, detail);
        }
        // The `Entrypoint` of the configuration is a file name, but it can be as long as the blob.
        ImageError::BadEntrypoint { entry, .. } => *entry = one_line(entry),
        _ => {}
    }
    let text = error.to_string().replace(char::is_control, " ");
    // Strip the staging directory from the message, because it means nothing to the user.
    let staging_dir: PathBuf = staging.path().to_path_buf();
    let inside = text.strip_prefix(&*staging_dir.to_string_lossy()).unwrap_or(&text);
    let inside = inside.strip_prefix("/root").unwrap_or(inside);
    let detail = inside.trim_start_matches([':', ' ']);

    match error {
        ImageError::NoModule { .. } | ImageError::BadEntrypoint { .. } => {
            StoreError::refused(from, format!("{detail}; {NO_LINUX_IMAGES}"))
        }
        _ => StoreError::refused(from, detail),
    }
}
