//! Images in registry format: manifests and blobs.

use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

use crate::world::sleeper;

/// A manifest or index, with its media type.
#[derive(Clone, Debug)]
pub struct Artifact {
    /// Media type with which a registry serves the document.
    pub media_type: &'static str,
    /// The JSON document.
    pub text: Vec<u8>,
}

/// A manifest with its blobs.
#[derive(Clone, Debug)]
pub struct Image {
    /// The image's manifest.
    pub manifest: Artifact,
    /// The blobs to which the manifest refers.
    pub blobs: Vec<Vec<u8>>,
}

/// Returns the digest in the form `sha256:HEX`.
pub fn digest(bytes: &[u8]) -> String {
    let hex: String = Sha256::digest(bytes).iter().map(|byte| format!("{byte:02x}")).collect();
    format!("sha256:{hex}")
}

impl Artifact {
    /// Returns the digest that identifies the manifest in a registry.
    pub fn digest(&self) -> String {
        digest(&self.text)
    }

    fn descriptor(&self, platform: &Value) -> Value {
        json!({"mediaType": self.media_type, "digest": self.digest(), "size": self.text.len(), "platform": platform})
    }

    /// Builds an OCI index from images with their OS and architecture.
    pub fn index(images: &[(&Image, &str, &str)]) -> Self {
        let manifests: Vec<Value> = images
            .iter()
            .map(|(image, os, architecture)| {
                image.manifest.descriptor(&json!({"os": os, "architecture": architecture}))
            })
            .collect();
        let media_type = "application/vnd.oci.image.index.v1+json";
        let index = json!({"schemaVersion": 2, "mediaType": media_type, "manifests": manifests});
        Self { media_type, text: index.to_string().into_bytes() }
    }
}

impl Image {
    /// Builds a CNCF Wasm artifact whose module sleeps forever. Each string gives a distinct digest.
    pub fn sleeper(marker: &str) -> Self {
        Self::module(wat::parse_str(sleeper(marker)).expect("a module"))
    }

    /// Wraps a module in a CNCF Wasm artifact.
    pub fn module(module: Vec<u8>) -> Self {
        let config = json!({"architecture": "wasm", "os": "wasip1", "layerDigests": [digest(&module)]});
        Self::new(
            "application/vnd.oci.image.manifest.v1+json",
            ("application/vnd.wasm.config.v0+json", config.to_string().into_bytes()),
            ("application/wasm", module),
        )
    }

    /// Builds a sleeping module that is padded with a custom section of `bytes` bytes.
    pub fn big(marker: &str, bytes: u32) -> Self {
        let mut module = wat::parse_str(sleeper(marker)).expect("a module");
        // The section is its ID (0), its size in LEB128, the one-byte name `x` and the padding.
        let content: Vec<u8> = std::iter::once(1).chain(*b"x").chain((0..bytes).map(noise)).collect();
        module.push(0);
        let mut size = u32::try_from(content.len()).expect("it fits");
        while size >= 0x80 {
            module.push((size & 0x7f) as u8 | 0x80);
            size >>= 7;
        }
        module.push(size as u8);
        module.extend(content);
        Self::module(module)
    }

    /// Builds a Docker image with one gzipped file system layer.
    pub fn docker(layer: Vec<u8>) -> Self {
        let config = json!({"architecture": "amd64", "os": "linux", "config": {}, "rootfs": {"type": "layers"}});
        Self::new(
            "application/vnd.docker.distribution.manifest.v2+json",
            ("application/vnd.docker.container.image.v1+json", config.to_string().into_bytes()),
            ("application/vnd.docker.image.rootfs.diff.tar.gzip", layer),
        )
    }

    fn new(media_type: &'static str, config: (&str, Vec<u8>), layer: (&str, Vec<u8>)) -> Self {
        let descriptor = |(media_type, bytes): &(&str, Vec<u8>)| json!({"mediaType": media_type, "digest": digest(bytes), "size": bytes.len()});
        let manifest = json!({
            "schemaVersion": 2,
            "mediaType": media_type,
            "config": descriptor(&config),
            "layers": [descriptor(&layer)],
        });
        let manifest = Artifact { media_type, text: manifest.to_string().into_bytes() };
        Self { manifest, blobs: vec![config.1, layer.1] }
    }

    /// Returns the digest that identifies the manifest in a registry.
    pub fn digest(&self) -> String {
        self.manifest.digest()
    }

    /// Returns the only layer.
    pub fn layer(&self) -> &[u8] {
        &self.blobs[1]
    }
}

/// Returns the `n`th byte of incompressible data.
fn noise(n: u32) -> u8 {
    (n.wrapping_mul(2_654_435_761) >> 13) as u8
}
