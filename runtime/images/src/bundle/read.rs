//! Opens a bundle and verifies all of it before any part is used.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Read as _};
use std::path::Path;

use k8s_openapi::jiff::Timestamp;
use serde::Deserialize;

use super::error::BundleError;
use super::pods::PodFile;
use super::trust::{Signed, Trust};
use super::{NAME, PINNED_INDEX, SIGNATURE_SUFFIX, SIGNATURES, is_bundle_name};
use crate::code::CodeLayer;
use crate::digest::Hashing;
use crate::layout::{Layout, Strictness, wrong_digest};
use crate::oci::{
    CONFIG, CONTAINERD_NAME, Descriptor, EMPTY_CONFIG, INDEX, MANIFEST, Manifest, PODS, REF_NAME, TITLE, WASM_CONFIG,
    YAML_LAYER,
};
use crate::store::layer_limit;
use crate::{Digest, Reference, StoreError};

/// Maximum numbers of images, pod files and signatures in a bundle.
pub(super) const MAX_IMAGES: usize = 500;
pub(super) const MAX_FILES: usize = 500;
const MAX_SIGNATURES: usize = 50;

/// Marker file of an OCI image layout, and the supported layout version.
const LAYOUT_FILE: &str = "oci-layout";
const LAYOUT_VERSION: &str = "1.0.0";

/// A verified bundle: every blob that its index references exists and matches its digest.
pub struct Bundle {
    pub(super) header: BundleHeader,
    pub(super) images: Vec<Image>,
    pub(super) pods: Vec<PodFile>,
    /// Digests of all blobs in the bundle.
    pub(super) blobs: BTreeSet<Digest>,
}

/// An image in a bundle.
pub(super) struct Image {
    pub(super) name: Reference,
    pub(super) descriptor: Descriptor,
    pub(super) manifest: Manifest,
    pub(super) code: Vec<CodeLayer>,
    /// Digests of the multi-platform indexes that lead to the image.
    pub(super) indexes: Vec<Digest>,
}

/// A signature found in a bundle, not yet verified.
pub(super) struct Signature {
    /// ID of the key that the signature claims to be from.
    pub(super) key: Digest,
    pub(super) bytes: [u8; 64],
}

/// The identity and signatures of a bundle, which can be read without reading its blobs.
pub struct BundleHeader {
    pub(super) layout: Layout,
    /// Name of the bundle.
    pub name: String,
    /// Digest of the bundle's index.
    pub digest: Digest,
    pub(super) version: Option<semver::Version>,
    pub(super) signed_at: Option<Timestamp>,
    pub(super) signatures: Vec<Signature>,
}

impl BundleHeader {
    /// Reads the index and the signatures of a bundle, without verifying its blobs.
    pub fn open(path: &Path) -> Result<Self, BundleError> {
        let layout = Layout::open_with(path, Strictness::Strict)?;
        check_version(&layout)?;
        let Some(name) = layout.index().annotations.get(NAME).cloned() else {
            return Err(BundleError::NoBundle { path: path.to_path_buf() });
        };
        if !is_bundle_name(&name) {
            let detail =
                format!("invalid bundle name `{}`: use lower case letters, digits, `-` and `.`", name.escape_debug());
            return Err(BundleError::refused(path, detail));
        }
        let digest = Digest::of(layout.index_text());
        let (version, signatures) = (super::version::read(&layout, path)?, signatures(&layout)?);
        let signed_at = super::version::read_signed_at(&layout)?;
        Ok(Self { layout, name, digest, version, signed_at, signatures })
    }
}

impl Bundle {
    /// Opens a bundle, which is a directory or a tar file, and verifies all its contents.
    ///
    /// # Errors
    /// Fails if a blob that the index references is missing, does not match its digest, or has a type that bundles do
    /// not allow.
    pub fn open(path: &Path) -> Result<Self, BundleError> {
        Self::from_header(BundleHeader::open(path)?)
    }

    /// Like [`open`](Self::open), but checks the signatures first and reads no blob if that check fails.
    ///
    /// # Errors
    /// Returns the errors of [`open`](Self::open) and [`Trust::check`].
    pub fn open_trusted(path: &Path, trust: &Trust) -> Result<(Self, Signed), BundleError> {
        let header = BundleHeader::open(path)?;
        let signed = trust.check_header(&header)?;
        Ok((Self::from_header(header)?, signed))
    }

    fn from_header(header: BundleHeader) -> Result<Self, BundleError> {
        let mut bundle = Self { header, images: Vec::new(), pods: Vec::new(), blobs: BTreeSet::new() };
        let entries = bundle.layout().index().manifests.clone();
        let has_pods = |entry: &&Descriptor| entry.artifact_type.as_deref() == Some(PODS);
        if entries.len() - usize::from(entries.iter().any(|entry| has_pods(&entry))) > MAX_IMAGES {
            return Err(bundle.refused(format!("contains more than {MAX_IMAGES} images")));
        }
        if entries.iter().filter(has_pods).count() > 1 {
            return Err(bundle.refused("contains more than one pods artifact"));
        }
        for entry in &entries {
            if !matches!(&*entry.media_type, MANIFEST) {
                let kind = entry.media_type.escape_debug();
                let detail = format!("index entry has media type `{kind}`; a bundle allows only {MANIFEST}");
                return Err(bundle.refused(detail));
            }
            match entry.artifact_type.as_deref() {
                Some(PODS) => bundle.add_pods(entry)?,
                None | Some(WASM_CONFIG | CONFIG) => bundle.add_image(entry)?,
                Some(other) => {
                    let other = other.escape_debug();
                    return Err(bundle.refused(format!(
                        "index entry has artifact type `{other}`, which this husk version does not support"
                    )));
                }
            }
        }
        bundle.check_unique_names()?;
        Ok(bundle)
    }

    /// Returns the name of the bundle.
    pub fn name(&self) -> &str {
        &self.header.name
    }

    /// Returns the digest of the index, which covers the whole bundle.
    pub fn digest(&self) -> Digest {
        self.header.digest
    }

    /// Returns the path of the bundle.
    pub fn path(&self) -> &Path {
        self.layout().path()
    }

    pub(super) fn layout(&self) -> &Layout {
        &self.header.layout
    }

    pub(super) fn refused(&self, detail: impl Into<String>) -> BundleError {
        BundleError::refused(self.path(), detail)
    }

    fn add_image(&mut self, entry: &Descriptor) -> Result<(), BundleError> {
        let annotated_name = [CONTAINERD_NAME, REF_NAME].into_iter().find_map(|key| entry.annotations.get(key));
        let Some(annotated_name) = annotated_name else {
            return Err(self.refused(format!("image {} has no name: it has no annotation {REF_NAME}", entry.digest)));
        };
        let name: Reference =
            annotated_name.parse().map_err(|error| self.refused(format!("image {}: {error}", entry.digest)))?;
        let text = self.document(entry)?;
        let path = self.path().to_path_buf();
        let refused = |detail: String| BundleError::refused(&path, format!("image {name}: {detail}"));
        let manifest = Manifest::parse(&text).map_err(refused)?;
        let code = manifest.code().map(CodeLayer::of).collect::<Result<Vec<_>, _>>().map_err(refused)?;
        self.document(&manifest.config)?;
        for layer in &manifest.layers {
            let limit = layer_limit(layer).map_err(refused)?;
            if layer.size > limit {
                return Err(refused(format!(
                    "layer {} is bigger than this node's limit of {limit} bytes",
                    layer.digest
                )));
            }
        }
        for layer in &manifest.layers {
            self.blob(layer)?;
        }
        let indexes = self.pinned_indexes(entry)?;
        self.images.push(Image { name, descriptor: entry.clone(), manifest, code, indexes });
        Ok(())
    }

    /// Returns the indexes that an image is pinned by, after verifying that they lead to it.
    fn pinned_indexes(&mut self, entry: &Descriptor) -> Result<Vec<Digest>, BundleError> {
        let Some(index) = entry.annotations.get(PINNED_INDEX) else { return Ok(Vec::new()) };
        let index = index.parse().map_err(|_| self.refused(format!("annotation {PINNED_INDEX} is not a digest")))?;
        let resolved = self.layout().resolve(&Descriptor::new(INDEX, index, 0))?;
        if resolved.digest != entry.digest {
            return Err(self.refused(format!("index {index} does not select image {}", entry.digest)));
        }
        self.blobs.extend(&resolved.indexes);
        Ok(resolved.indexes)
    }

    fn add_pods(&mut self, entry: &Descriptor) -> Result<(), BundleError> {
        let text = self.document(entry)?;
        let wrong = |detail: String| BundleError::refused(self.layout().path(), format!("pods artifact: {detail}"));
        let manifest: Manifest =
            husk_api::go_json::from_slice(&text, crate::oci::DOCUMENT).map_err(|error| wrong(error.to_string()))?;
        if manifest.artifact_type.as_deref() != Some(PODS) {
            return Err(wrong(format!("artifact type is not {PODS}")));
        }
        if manifest.config.media_type != EMPTY_CONFIG {
            return Err(wrong(format!("config media type is not {EMPTY_CONFIG}")));
        }
        if manifest.layers.len() > MAX_FILES {
            return Err(wrong(format!("contains more than {MAX_FILES} files")));
        }
        self.document(&manifest.config)?;
        for layer in &manifest.layers {
            let wrong =
                |detail: String| BundleError::refused(self.layout().path(), format!("pod manifest file: {detail}"));
            if layer.media_type != YAML_LAYER {
                return Err(wrong(format!("the media type `{}` is not {YAML_LAYER}", layer.media_type.escape_debug())));
            }
            let named = layer.annotations.get(TITLE).filter(|title| layer.title() == Some(title));
            let name =
                named.ok_or_else(|| wrong(format!("{} has no file name in its annotation {TITLE}", layer.digest)))?;
            if layer.size > husk_api::MAX_BYTES as u64 {
                return Err(wrong(format!("{name} is bigger than {} bytes", husk_api::MAX_BYTES)));
            }
            let name = name.clone();
            let text = husk_api::decode_text(&self.document(layer)?).map(String::from);
            let text = text.map_err(|error| self.refused(format!("{name} {error}")))?;
            self.pods.push(PodFile { name, text });
        }
        Ok(())
    }

    /// Reads and verifies the document that a descriptor references.
    fn document(&mut self, descriptor: &Descriptor) -> Result<Vec<u8>, BundleError> {
        let bytes = self.layout().verified_document(descriptor.digest)?;
        if bytes.len() as u64 != descriptor.size {
            return Err(self.wrong_size(descriptor, bytes.len() as u64));
        }
        self.blobs.insert(descriptor.digest);
        Ok(bytes)
    }

    /// Reads a whole blob to verify its size and digest against the descriptor.
    fn blob(&mut self, descriptor: &Descriptor) -> Result<(), BundleError> {
        let path = self.layout().path();
        // Read one extra byte to detect a blob that is longer than declared.
        let limited = self.layout().blob(descriptor.digest)?.take(descriptor.size.saturating_add(1));
        let mut reader = Hashing::new(limited);
        io::copy(&mut reader, &mut io::sink()).map_err(|source| StoreError::Io { path: path.to_path_buf(), source })?;
        let (found, bytes) = reader.finish();
        if bytes != descriptor.size {
            return Err(self.wrong_size(descriptor, bytes));
        }
        if found != descriptor.digest {
            return Err(wrong_digest(path, descriptor.digest, found).into());
        }
        self.blobs.insert(descriptor.digest);
        Ok(())
    }

    fn wrong_size(&self, descriptor: &Descriptor, bytes: u64) -> BundleError {
        let (digest, size) = (descriptor.digest, descriptor.size);
        match bytes < size {
            true => self.refused(format!("blob {digest} is truncated: {bytes} bytes of {size}; copy the bundle again")),
            false => self.refused(format!("blob {digest} is longer than its declared size of {size} bytes")),
        }
    }

    /// Checks that no two images have the same name.
    fn check_unique_names(&self) -> Result<(), BundleError> {
        let mut known = BTreeMap::new();
        for image in &self.images {
            if known.insert(image.name.tagged(), image.descriptor.digest).is_some() {
                return Err(self.refused(format!("two images are named {}", image.name.tagged())));
            }
        }
        Ok(())
    }
}

fn check_version(layout: &Layout) -> Result<(), BundleError> {
    #[derive(Deserialize)]
    #[serde(rename_all = "camelCase", deny_unknown_fields)]
    struct LayoutMarker {
        image_layout_version: String,
    }
    let text = layout.document(LAYOUT_FILE)?;
    let refused = |detail: String| BundleError::refused(layout.path(), format!("{LAYOUT_FILE}: {detail}"));
    let marker: LayoutMarker = serde_json::from_slice(&text).map_err(|error| refused(error.to_string()))?;
    match marker.image_layout_version == LAYOUT_VERSION {
        true => Ok(()),
        false => {
            Err(refused(format!("version {} is not {LAYOUT_VERSION}", marker.image_layout_version.escape_debug())))
        }
    }
}

fn signatures(layout: &Layout) -> Result<Vec<Signature>, BundleError> {
    let names = layout.names_in(SIGNATURES)?;
    let refused = |detail: String| BundleError::refused(layout.path(), detail);
    if names.len() > MAX_SIGNATURES {
        return Err(refused(format!("contains more than {MAX_SIGNATURES} signatures")));
    }
    let read = |name: &String| {
        let id = name.strip_suffix(SIGNATURE_SUFFIX).and_then(|hex| format!("sha256:{hex}").parse().ok());
        let path = format!("{SIGNATURES}/{name}");
        let key: Digest = id.ok_or_else(|| {
            refused(format!(
                "{}: invalid signature file name: expected KEY{SIGNATURE_SUFFIX}, where KEY is a key ID",
                path.escape_debug()
            ))
        })?;
        let bytes = <[u8; 64]>::try_from(layout.document(&path)?);
        let bytes =
            bytes.map_err(|bytes| refused(format!("{path}: signature has {} bytes, expected 64", bytes.len())))?;
        Ok(Signature { key, bytes })
    };
    names.iter().map(read).collect()
}
