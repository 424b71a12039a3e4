//! Builds images in memory, and imports or pulls them into a temporary store.

use std::collections::BTreeMap;
use std::fs;
use std::io::Write as _;
use std::path::PathBuf;

use husk_images::{ImageStore, Imported, Keyring, Pull, PullFailure, Registries, RegistryConfig};
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};
use tempfile::TempDir;

pub(crate) const TAR: &str = "application/vnd.oci.image.layer.v1.tar";
pub(crate) const CONFIG: &str = "application/vnd.oci.image.config.v1+json";
const MANIFEST: &str = "application/vnd.oci.image.manifest.v1+json";
const INDEX: &str = "application/vnd.oci.image.index.v1+json";

/// A layer's media type, its title annotation unless that is empty, and its content.
pub(crate) type Layer<'a> = (&'a str, &'a str, &'a [u8]);

/// An image's top-level descriptor and all its blobs by digest.
#[derive(Clone, Default)]
pub(crate) struct Image {
    pub(crate) top: Value,
    pub(crate) blobs: BTreeMap<String, Vec<u8>>,
}

impl Image {
    pub(crate) fn new(layers: &[Layer<'_>]) -> Self {
        Self::with_config(CONFIG, b"{}", layers)
    }

    /// Returns an image whose only layer is a module.
    pub(crate) fn module(marker: &str) -> Self {
        Self::new(&[("application/wasm", "app.wasm", &module(marker))])
    }

    pub(crate) fn with_config(config_type: &str, config: &[u8], layers: &[Layer<'_>]) -> Self {
        let mut image = Self::default();
        let mut descriptors = Vec::new();
        for (media_type, title, bytes) in layers {
            let mut layer = image.add(media_type, bytes);
            if !title.is_empty() {
                layer["annotations"] = json!({"org.opencontainers.image.title": title});
            }
            descriptors.push(layer);
        }
        let config = image.add(config_type, config);
        let manifest = json!({"schemaVersion": 2, "mediaType": MANIFEST, "config": config, "layers": descriptors});
        image.top = image.add(MANIFEST, manifest.to_string().as_bytes());
        image
    }

    /// Returns the image with a changed manifest.
    pub(crate) fn edited(mut self, change: impl FnOnce(&mut Value)) -> Self {
        let mut manifest = serde_json::from_slice(&self.blobs[self.digest()]).expect("JSON");
        change(&mut manifest);
        self.top = self.add(MANIFEST, manifest.to_string().as_bytes());
        self
    }

    /// Wraps the image in a multi-platform index.
    pub(crate) fn in_index(mut self) -> Self {
        self.top["platform"] = json!({"os": "wasip1", "architecture": "wasm"});
        let index = json!({"schemaVersion": 2, "mediaType": INDEX, "manifests": [self.top]});
        self.top = self.add(INDEX, index.to_string().as_bytes());
        self
    }

    fn add(&mut self, media_type: &str, bytes: &[u8]) -> Value {
        self.blobs.insert(digest(bytes), bytes.to_vec());
        json!({"mediaType": media_type, "digest": digest(bytes), "size": bytes.len()})
    }

    pub(crate) fn digest(&self) -> &str {
        self.top["digest"].as_str().expect("a digest")
    }

    /// Returns an OCI layout as a tar archive, in which the image has the given name.
    pub(crate) fn archive(&self, name: &str) -> Vec<u8> {
        let mut top = self.top.clone();
        top["annotations"] = json!({"org.opencontainers.image.ref.name": name});
        let index = json!({"schemaVersion": 2, "manifests": [top]}).to_string();
        let paths: Vec<_> = self.blobs.keys().map(|digest| format!("blobs/{}", digest.replace(':', "/"))).collect();
        let mut members: Vec<(&str, &[u8])> =
            paths.iter().zip(self.blobs.values()).map(|(path, bytes)| (&**path, &**bytes)).collect();
        members.extend([("index.json", index.as_bytes()), ("oci-layout", br#"{"imageLayoutVersion":"1.0.0"}"#)]);
        tar(&members)
    }
}

/// A temporary directory with a node's image store.
pub(crate) struct Node(TempDir);

impl Node {
    pub(crate) fn new() -> Self {
        Self(tempfile::tempdir().expect("temp dir"))
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    pub(crate) fn file(&self, name: &str, bytes: &[u8]) -> PathBuf {
        let path = self.path(name);
        fs::create_dir_all(path.parent().expect("a parent")).and_then(|()| fs::write(&path, bytes)).expect("written");
        path
    }

    pub(crate) fn store(&self) -> ImageStore {
        ImageStore::of(&self.path("data"))
    }

    pub(crate) fn names(&self) -> Vec<String> {
        self.store().list().expect("a list").into_iter().flat_map(|image| image.names).collect()
    }

    pub(crate) fn import_file(&self, name: &str, bytes: &[u8]) -> Result<Imported, String> {
        let imported = self.store().import(&self.file(name, bytes), None);
        imported.map(|mut images| images.remove(0)).map_err(|error| error.to_string())
    }

    pub(crate) fn import(&self, image: &Image) -> Result<Imported, String> {
        self.import_file("image.tar", &image.archive("ex.test/a:1"))
    }

    /// Returns the directory of an image's unpacked files.
    pub(crate) fn root(&self, image: &Imported) -> PathBuf {
        self.path("data/images/roots").join(image.digest.hex())
    }

    /// Pulls over plain HTTP without credentials.
    pub(crate) fn pull(&self, name: &str) -> Result<Imported, PullFailure> {
        self.pull_with(name, &insecure(name))
    }

    pub(crate) fn pull_with(&self, name: &str, registries: &Registries) -> Result<Imported, PullFailure> {
        Pull::new(&self.store(), &name.parse().expect("a name"), registries, &Keyring::default(), &Default::default())?
            .run(&mut |_| {})
    }
}

/// Returns settings that allow plain HTTP for the registry of an image.
pub(crate) fn insecure(name: &str) -> Registries {
    let host = name.split('/').next().expect("a host").to_owned();
    Registries { known: vec![RegistryConfig { host, insecure: true, ca_file: None }], ..Registries::default() }
}

pub(crate) fn digest(bytes: &[u8]) -> String {
    format!("sha256:{:x}", Sha256::digest(bytes))
}

/// Returns a module that contains the marker.
pub(crate) fn module(marker: &str) -> Vec<u8> {
    let text =
        format!(r#"(module (memory (export "memory") 16) (data (i32.const 0) {marker:?}) (func (export "_start")))"#);
    wat::parse_str(text).expect("a module")
}

/// Returns a tar archive. A name `a -> b` is a symlink, and one that ends in a slash is a directory.
pub(crate) fn tar(members: &[(&str, &[u8])]) -> Vec<u8> {
    let mut tar = tar::Builder::new(Vec::new());
    for (name, content) in members {
        let mut header = tar::Header::new_ustar();
        header.set_size(content.len() as u64);
        header.set_mode(0o644);
        let added = if let Some((name, target)) = name.split_once(" -> ") {
            header.set_entry_type(tar::EntryType::Symlink);
            tar.append_link(&mut header, name, target)
        } else {
            header.set_entry_type(if name.ends_with('/') {
                tar::EntryType::Directory
            } else {
                tar::EntryType::Regular
            });
            tar.append_data(&mut header, name, *content)
        };
        added.expect("added");
    }
    tar.into_inner().expect("finished")
}

pub(crate) fn gzip(bytes: &[u8]) -> Vec<u8> {
    let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    encoder.write_all(bytes).and_then(|()| encoder.finish()).expect("compressed")
}

pub(crate) fn zstd(bytes: &[u8]) -> Vec<u8> {
    ruzstd::encoding::compress_to_vec(bytes, ruzstd::encoding::CompressionLevel::Fastest)
}
