//! Presents an archive in Docker's own format as an OCI layout.
//!
//! `docker save` wrote that format before version 25, and Podman, Buildah, Skopeo and crane still do. It lists each
//! image's configuration and layers by file name, and has no image manifests, so they are generated here.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Read};
use std::path::Path;

use husk_api::go_json;
use husk_api::go_json::Shape;
use serde::Deserialize;

use super::archive::MAX_DECOMPRESSED;
use super::{Layout, MAX_DOCUMENT, wrong_digest};
use crate::compression::{Compression, read_head};
use crate::digest::{Digest, Hashing};
use crate::error::{StoreError, io_error_at};
use crate::files;
use crate::message::{json_error, one_line};
use crate::oci::{CONFIG, CONTAINERD_NAME, Descriptor, MANIFEST, Manifest, TAR_LAYER};

/// The file that lists the images.
pub(super) const LIST: &str = "manifest.json";

/// Maximum number of layers of one image. Docker itself allows about half as many.
const MAX_LAYERS: usize = 256;
/// Maximum number of images, of tags, and of distinct layer files in an archive. Reading any of them may decompress the
/// archive from its start.
const MAX_ITEMS: usize = 500;

const TEXTS: Shape = Shape::Items(&Shape::Text);
/// The fields of the file [`LIST`].
const ENTRIES: Shape = Shape::Items(&Shape::Struct(&[("Config", Shape::Text), ("RepoTags", TEXTS), ("Layers", TEXTS)]));
/// The fields of an image's config that list its layers.
const ROOT_FS: Shape = Shape::Struct(&[("rootfs", Shape::Struct(&[("diff_ids", TEXTS)]))]);

/// The location of a blob of a converted archive.
pub(super) enum Blob {
    /// The member with this name.
    Member(String),
    /// A generated manifest.
    Generated(Vec<u8>),
}

/// The index entries and the blobs of a converted archive.
#[derive(Default)]
pub(super) struct Converted {
    pub(super) manifests: Vec<Descriptor>,
    pub(super) blobs: BTreeMap<Digest, Blob>,
    /// Pairs of a layer's digest and its diff ID, where they differ.
    pub(super) diff_ids: BTreeSet<(Digest, Digest)>,
    /// The layers that have been read, by file name.
    layers: BTreeMap<String, Descriptor>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Entry {
    config: String,
    #[serde(default)]
    repo_tags: Option<Vec<String>>,
    #[serde(default)]
    layers: Option<Vec<String>>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Config {
    rootfs: RootFs,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct RootFs {
    /// Digests of the uncompressed layers.
    diff_ids: Vec<Digest>,
}

/// Converts the images of an archive.
pub(super) fn convert(archive: &Layout) -> Result<Converted, StoreError> {
    let entries: Vec<Entry> = go_json::from_slice(&archive.document(LIST)?, ENTRIES)
        .map_err(|error| StoreError::refused(archive.path(), format!("invalid {LIST}: {}", json_error(&error))))?;
    check_limits(&entries).map_err(|detail| StoreError::refused(archive.path(), detail))?;
    let mut converted = Converted::default();
    for entry in entries {
        let manifest = converted.add_image(archive, &entry)?;
        let names = entry.repo_tags.unwrap_or_default();
        if names.is_empty() {
            converted.manifests.push(manifest.clone());
        }
        for name in names {
            let annotations = [(CONTAINERD_NAME.to_owned(), name)].into();
            converted.manifests.push(Descriptor { annotations, ..manifest.clone() });
        }
    }
    Ok(converted)
}

fn check_limits(entries: &[Entry]) -> Result<(), String> {
    if entries.iter().any(|entry| entry.layers.as_ref().is_some_and(|layers| layers.len() > MAX_LAYERS)) {
        return Err(format!("an image has more than {MAX_LAYERS} layers; build it with fewer"));
    }
    let tags = entries.iter().flat_map(|entry| entry.repo_tags.iter().flatten()).count();
    let layers: BTreeSet<&String> = entries.iter().flat_map(|entry| entry.layers.iter().flatten()).collect();
    for (count, items) in [(entries.len(), "images"), (tags, "tags"), (layers.len(), "layers")] {
        if count > MAX_ITEMS {
            return Err(format!("the archive has more than {MAX_ITEMS} {items}; save fewer images in it"));
        }
    }
    Ok(())
}

impl Converted {
    /// Adds the blobs of an image and returns the descriptor of its manifest.
    fn add_image(&mut self, archive: &Layout, entry: &Entry) -> Result<Descriptor, StoreError> {
        let refused = |detail: String| StoreError::refused(archive.path(), detail);
        let (size, content) = open(archive, &entry.config)?;
        if size > MAX_DOCUMENT {
            return Err(refused(format!("`{}` is bigger than {MAX_DOCUMENT} bytes", one_line(&entry.config))));
        }
        let text = read_head(content, size).map_err(io_error_at(archive.path()))?;
        let config = Descriptor::new(CONFIG, Digest::of(&text), size);
        if let Some(expected) = digest_in_name(&entry.config).filter(|expected| *expected != config.digest) {
            return Err(wrong_digest(archive.path(), expected, config.digest));
        }
        self.blobs.insert(config.digest, Blob::Member(entry.config.clone()));
        let Config { rootfs } = go_json::from_slice(&text, ROOT_FS)
            .map_err(|error| refused(format!("invalid OCI image configuration: {}", json_error(&error))))?;
        let names = entry.layers.as_deref().unwrap_or_default();
        if names.len() != rootfs.diff_ids.len() {
            let (layers, digests) = (names.len(), rootfs.diff_ids.len());
            return Err(refused(format!("an image has {layers} layers and {digests} diff_ids; save the image again")));
        }
        let layers = names.iter().zip(rootfs.diff_ids).map(|(name, diff_id)| self.add_layer(archive, name, diff_id));
        let layers = layers.collect::<Result<_, _>>()?;
        let manifest = Manifest { schema_version: 2, media_type: MANIFEST.into(), artifact_type: None, config, layers };
        let text = serde_json::to_vec(&manifest).map_err(|error| refused(error.to_string()))?;
        let descriptor = Descriptor::new(MANIFEST, Digest::of(&text), text.len() as u64);
        self.blobs.insert(descriptor.digest, Blob::Generated(text));
        Ok(descriptor)
    }

    /// Adds the blob of a layer and returns its descriptor.
    fn add_layer(&mut self, archive: &Layout, name: &str, diff_id: Digest) -> Result<Descriptor, StoreError> {
        let layer = match self.layers.get(name) {
            Some(layer) => layer.clone(),
            None => describe_layer(archive, name, diff_id)?,
        };
        self.layers.insert(name.to_owned(), layer.clone());
        self.blobs.insert(layer.digest, Blob::Member(name.to_owned()));
        if layer.digest != diff_id {
            self.diff_ids.insert((layer.digest, diff_id));
        }
        Ok(layer)
    }
}

/// Returns the descriptor of a layer. An uncompressed layer has its diff ID as its digest, which the import verifies.
fn describe_layer(archive: &Layout, name: &str, diff_id: Digest) -> Result<Descriptor, StoreError> {
    let (size, mut content) = open(archive, name)?;
    let head = read_head(&mut content, 4).map_err(io_error_at(archive.path()))?;
    let suffix = match Compression::detect(&head) {
        Compression::None => return Ok(Descriptor::new(TAR_LAYER, diff_id, size)),
        Compression::Gzip => "+gzip",
        Compression::Zstd => "+zstd",
    };
    let digest = hash(head.as_slice().chain(content)).map_err(io_error_at(archive.path()))?;
    Ok(Descriptor::new(&format!("{TAR_LAYER}{suffix}"), digest, size))
}

/// Verifies that the file `layer` has the digest `diff_id` after decompression. `archive` is its origin.
pub(super) fn verify_diff_id(archive: &Path, layer: &Path, diff_id: Digest) -> Result<(), StoreError> {
    let head = files::open(layer).and_then(|file| read_head(file, 4)).map_err(io_error_at(layer))?;
    let file = files::open(layer).map_err(io_error_at(layer))?;
    match hash(Compression::detect(&head).decode(file).take(MAX_DECOMPRESSED)) {
        Ok(found) if found == diff_id => Ok(()),
        Ok(found) => Err(wrong_digest(archive, diff_id, found)),
        Err(error) => Err(StoreError::refused(archive, format!("layer {diff_id}: {error}; save the image again"))),
    }
}

fn hash(content: impl Read) -> io::Result<Digest> {
    let mut content = Hashing::new(content);
    io::copy(&mut content, &mut io::sink())?;
    Ok(content.finish().0)
}

fn open(archive: &Layout, name: &str) -> Result<(u64, Box<dyn Read>), StoreError> {
    archive.member_with_size(name).map_err(|error| match error {
        StoreError::Io { source, .. } if source.kind() == io::ErrorKind::NotFound => {
            StoreError::refused(archive.path(), format!("`{}` is missing; save the image again", one_line(name)))
        }
        error => error,
    })
}

/// Returns the digest in a file name such as `HEX.json`, `sha256:HEX` or `blobs/sha256/HEX`.
fn digest_in_name(name: &str) -> Option<Digest> {
    let hex = name.rsplit(['/', ':']).next()?.trim_end_matches(".json");
    format!("sha256:{hex}").parse().ok()
}
