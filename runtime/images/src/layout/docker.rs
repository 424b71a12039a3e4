//! Presents an archive in Docker's own format as an OCI layout.
//!
//! `docker save` wrote that format before version 25, and Podman, Buildah, Skopeo and crane still do. It lists each
//! image's configuration and layers by file name, and has no image manifests, so they are generated here.

use std::collections::BTreeMap;
use std::io::{self, Read};

use serde::Deserialize;

use super::Layout;
use crate::compression::{Compression, read_head};
use crate::digest::{Digest, Hashing};
use crate::error::{StoreError, io_error_at};
use crate::message::{json_error, one_line};
use crate::oci::{CONFIG, CONTAINERD_NAME, Descriptor, MANIFEST, Manifest, TAR_LAYER};

/// The file that lists the images.
pub(super) const LIST: &str = "manifest.json";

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
    let entries: Vec<Entry> = serde_json::from_slice(&archive.document(LIST)?)
        .map_err(|error| StoreError::refused(archive.path(), format!("invalid {LIST}: {}", json_error(&error))))?;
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

impl Converted {
    /// Adds the blobs of an image and returns the descriptor of its manifest.
    fn add_image(&mut self, archive: &Layout, entry: &Entry) -> Result<Descriptor, StoreError> {
        let refused = |detail: String| StoreError::refused(archive.path(), detail);
        let (size, _) = open(archive, &entry.config)?;
        let text = archive.document(&entry.config)?;
        let config = Descriptor::new(CONFIG, Digest::of(&text), size);
        if let Some(expected) = digest_in_name(&entry.config).filter(|expected| *expected != config.digest) {
            return Err(super::wrong_digest(archive.path(), expected, config.digest));
        }
        self.blobs.insert(config.digest, Blob::Member(entry.config.clone()));
        let Config { rootfs } = serde_json::from_slice(&text)
            .map_err(|error| refused(format!("invalid OCI image configuration: {}", json_error(&error))))?;
        let mut layers = Vec::new();
        for (n, name) in entry.layers.iter().flatten().enumerate() {
            let layer = describe_layer(archive, name, rootfs.diff_ids.get(n).copied())?;
            self.blobs.insert(layer.digest, Blob::Member(name.clone()));
            layers.push(layer);
        }
        let manifest = Manifest { schema_version: 2, media_type: MANIFEST.into(), artifact_type: None, config, layers };
        let text = serde_json::to_vec(&manifest).map_err(|error| refused(error.to_string()))?;
        let descriptor = Descriptor::new(MANIFEST, Digest::of(&text), text.len() as u64);
        self.blobs.insert(descriptor.digest, Blob::Generated(text));
        Ok(descriptor)
    }
}

/// Returns the descriptor of a layer. Its digest is taken from the archive's metadata if possible, so that the import
/// detects damage.
fn describe_layer(archive: &Layout, name: &str, diff_id: Option<Digest>) -> Result<Descriptor, StoreError> {
    let (size, mut content) = open(archive, name)?;
    let head = read_head(&mut content, 4).map_err(io_error_at(archive.path()))?;
    let (suffix, digest) = match Compression::detect(&head) {
        Compression::None => ("", diff_id),
        Compression::Gzip => ("+gzip", None),
        Compression::Zstd => ("+zstd", None),
    };
    let digest = match digest {
        Some(digest) => digest,
        None => {
            let mut content = Hashing::new(head.as_slice().chain(content));
            io::copy(&mut content, &mut io::sink()).map_err(io_error_at(archive.path()))?;
            content.finish().0
        }
    };
    Ok(Descriptor::new(&format!("{TAR_LAYER}{suffix}"), digest, size))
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
