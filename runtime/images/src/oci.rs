//! The parts of the OCI image format that a Wasm node needs.
//!
//! Both ordinary images, whose layers are tar files, and CNCF Wasm artifacts, whose layers are modules, are supported.

pub(crate) mod layer;

use std::collections::BTreeMap;
use std::path::{Component, Path};

use husk_api::go_json;
use husk_api::go_json::Shape;
use husk_engine::ImageConfig;
use serde::{Deserialize, Deserializer, Serialize};

use self::layer::LayerKind;
use crate::digest::Digest;
use crate::error::StoreError;
use crate::message::{json_error, one_line};
use crate::names::NO_LINUX_IMAGES;

pub(crate) const INDEX: &str = "application/vnd.oci.image.index.v1+json";
pub(crate) const MANIFEST: &str = "application/vnd.oci.image.manifest.v1+json";
pub(crate) const CONFIG: &str = "application/vnd.oci.image.config.v1+json";
pub(crate) const WASM_CONFIG: &str = "application/vnd.wasm.config.v0+json";
pub(crate) const WASM_LAYER: &str = "application/wasm";
pub(crate) const TAR_LAYER: &str = "application/vnd.oci.image.layer.v1.tar";
/// Media type of a layer of precompiled code.
pub(crate) const CODE_LAYER: &str = "application/vnd.husk.code.v1";
/// Media type of a pod manifest file.
pub(crate) const YAML_LAYER: &str = "application/yaml";
/// Media type of the empty config, `{}`, for artifacts that need none.
pub(crate) const EMPTY_CONFIG: &str = "application/vnd.oci.empty.v1+json";
/// Artifact type of a bundle's pods, which are not an image.
pub(crate) const PODS: &str = "application/vnd.husk.pods.v1";
pub(crate) const DOCKER_CONFIG: &str = "application/vnd.docker.container.image.v1+json";
pub(crate) const DOCKER_LIST: &str = "application/vnd.docker.distribution.manifest.list.v2+json";
pub(crate) const DOCKER_MANIFEST: &str = "application/vnd.docker.distribution.manifest.v2+json";

/// Annotation that holds the name of an entry in a layout's index.
pub(crate) const REF_NAME: &str = "org.opencontainers.image.ref.name";
/// Annotation in which containerd writes the full image name.
pub(crate) const CONTAINERD_NAME: &str = "io.containerd.image.name";
/// Annotation that holds the file name of a layer.
pub(crate) const TITLE: &str = "org.opencontainers.image.title";

const TEXTS: Shape = Shape::Items(&Shape::Text);
const DESCRIPTOR: Shape = Shape::Struct(&[
    ("mediaType", Shape::Text),
    ("artifactType", Shape::Text),
    ("digest", Shape::Text),
    ("size", Shape::Other),
    ("annotations", TEXTS),
    ("platform", Shape::Struct(&[("architecture", Shape::Text), ("os", Shape::Text)])),
]);
/// The fields of an index and of a manifest.
pub(crate) const DOCUMENT: Shape = Shape::Struct(&[
    ("schemaVersion", Shape::Other),
    ("mediaType", Shape::Text),
    ("artifactType", Shape::Text),
    ("annotations", TEXTS),
    ("manifests", Shape::Items(&DESCRIPTOR)),
    ("config", DESCRIPTOR),
    ("layers", Shape::Items(&DESCRIPTOR)),
]);
const EXECUTION: Shape = Shape::Struct(&[
    ("Entrypoint", TEXTS),
    ("Cmd", TEXTS),
    ("Env", TEXTS),
    ("WorkingDir", Shape::Text),
    ("User", Shape::Text),
    ("StopSignal", Shape::Text),
]);
/// The fields of an image's config.
pub(crate) const IMAGE_CONFIG: Shape = Shape::Struct(&[("config", EXECUTION)]);

/// An OCI content descriptor, which references a blob.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Descriptor {
    #[serde(default)]
    pub(crate) media_type: String,
    /// Artifact type of an index entry that is not an ordinary image.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) artifact_type: Option<String>,
    pub(crate) digest: Digest,
    pub(crate) size: u64,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) annotations: BTreeMap<String, String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) platform: Option<Platform>,
}

/// The platform that an image is built for.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Platform {
    #[serde(default)]
    pub(crate) architecture: String,
    #[serde(default)]
    pub(crate) os: String,
}

/// An image index: a layout's `index.json`, or a multi-platform image.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Index {
    #[serde(default)]
    pub(crate) schema_version: u32,
    #[serde(default)]
    pub(crate) media_type: String,
    #[serde(default, deserialize_with = "nullable")]
    pub(crate) manifests: Vec<Descriptor>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) annotations: BTreeMap<String, String>,
}

/// An image manifest.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Manifest {
    pub(crate) schema_version: u32,
    #[serde(default)]
    pub(crate) media_type: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) artifact_type: Option<String>,
    pub(crate) config: Descriptor,
    #[serde(default, deserialize_with = "nullable")]
    pub(crate) layers: Vec<Descriptor>,
}

/// The config of an ordinary image. A Wasm artifact's config has none of these fields.
#[derive(Clone, Debug, Default, Deserialize)]
struct Config {
    #[serde(default)]
    config: Option<Execution>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Execution {
    #[serde(default)]
    entrypoint: Option<Vec<String>>,
    #[serde(default)]
    cmd: Option<Vec<String>>,
    #[serde(default)]
    env: Option<Vec<String>>,
    #[serde(default)]
    working_dir: Option<String>,
    #[serde(default)]
    user: Option<String>,
}

/// Deserializes a list that may be `null`, which is how Go writes an empty one. Large documents are not normalized.
fn nullable<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<Descriptor>, D::Error> {
    Ok(Option::deserialize(deserializer)?.unwrap_or_default())
}

impl Descriptor {
    pub(crate) fn new(media_type: &str, digest: Digest, size: u64) -> Self {
        let (media_type, annotations) = (media_type.into(), BTreeMap::new());
        Self { media_type, artifact_type: None, digest, size, annotations, platform: None }
    }

    pub(crate) fn is_index(&self) -> bool {
        matches!(&*self.media_type, INDEX | DOCKER_LIST)
    }

    /// Returns whether the entry can be an image, as opposed to a signature, an attestation or a bundle's pods.
    pub(crate) fn is_image(&self) -> bool {
        let is_unknown_platform = self.platform.as_ref().is_some_and(|platform| platform.os == "unknown");
        let is_pods = self.artifact_type.as_deref() == Some(PODS);
        !is_unknown_platform
            && !is_pods
            && matches!(&*self.media_type, MANIFEST | DOCKER_MANIFEST | INDEX | DOCKER_LIST | "")
    }

    /// Returns the file name of a module layer.
    pub(crate) fn title(&self) -> Option<&str> {
        let title = self.annotations.get(TITLE)?;
        let name = Path::new(title).file_name()?.to_str()?;
        (!name.is_empty()).then_some(name)
    }

    /// Returns whether the layer's media type or its file name is that of a module.
    pub(crate) fn is_module(&self) -> bool {
        let has_module_name = self.title().is_some_and(|title| title.ends_with(".wasm"));
        match LayerKind::from_descriptor(self) {
            Ok(LayerKind::Module) => true,
            Ok(LayerKind::File) => has_module_name,
            _ => has_module_name && self.media_type == TAR_LAYER,
        }
    }
}

impl Index {
    pub(crate) fn parse(path: &Path, bytes: &[u8]) -> Result<Self, StoreError> {
        go_json::from_slice(bytes, DOCUMENT)
            .map_err(|error| StoreError::refused(path, format!("invalid OCI index: {}", json_error(&error))))
    }

    /// Selects the image for a Wasm platform, or the only image if there is just one.
    pub(crate) fn choose(&self) -> Result<&Descriptor, String> {
        let images: Vec<&Descriptor> = self.manifests.iter().filter(|manifest| manifest.is_image()).collect();
        let wasm = |manifest: &&&Descriptor| {
            let platform = manifest.platform.as_ref();
            platform.is_some_and(|platform| platform.architecture == "wasm" || platform.os.starts_with("wasi"))
        };
        match (images.iter().find(wasm), images.as_slice()) {
            (Some(found), _) => Ok(found),
            (None, [only]) => Ok(only),
            (None, []) => Err("contains no image".into()),
            (None, several) => {
                let platforms = several.iter().filter_map(|manifest| manifest.platform.as_ref());
                let platforms: Vec<_> = platforms.map(|known| format!("{}/{}", known.os, known.architecture)).collect();
                let platforms = one_line(&platforms.join(", "));
                Err(format!("the image is built for {platforms}, none of which is wasm; {NO_LINUX_IMAGES}"))
            }
        }
    }
}

impl Manifest {
    pub(crate) fn parse(bytes: &[u8]) -> Result<Self, String> {
        let manifest: Self = go_json::from_slice(bytes, DOCUMENT)
            .map_err(|error| format!("invalid OCI image manifest: {}", json_error(&error)))?;
        // Files of unknown types are accepted only next to a module. Without one, this is another kind of artifact.
        let has_module = manifest.layers.iter().any(Descriptor::is_module);
        manifest.layers.iter().try_for_each(|layer| match has_module {
            true => LayerKind::from_descriptor(layer).map(drop),
            false => LayerKind::from_media_type(&layer.media_type).map(drop),
        })?;
        if manifest.files().next().is_none() {
            return Err("the image has no layers".into());
        }
        Ok(manifest)
    }

    /// Returns the config and the layers, except for the code layers, which not every node accepts.
    pub(crate) fn blobs(&self) -> impl Iterator<Item = &Descriptor> {
        std::iter::once(&self.config).chain(self.files().map(|(_, layer)| layer))
    }

    /// Returns the layers that make up the image's file tree, each with its index among all layers.
    pub(crate) fn files(&self) -> impl Iterator<Item = (usize, &Descriptor)> {
        self.layers.iter().enumerate().filter(|(_, layer)| layer.media_type != CODE_LAYER)
    }

    /// Returns the layers of precompiled code.
    pub(crate) fn code(&self) -> impl Iterator<Item = &Descriptor> {
        self.layers.iter().filter(|layer| layer.media_type == CODE_LAYER)
    }

    /// Returns the module layer if the image consists of a single module.
    pub(crate) fn only_module(&self) -> Option<&Descriptor> {
        let mut files = self.files().map(|(_, layer)| layer);
        match (files.next(), files.next()) {
            (Some(layer), None) if LayerKind::from_media_type(&layer.media_type) == Ok(LayerKind::Module) => {
                Some(layer)
            }
            _ => None,
        }
    }

    /// Returns the path in the image of a layer that is a single file. A module layer is in the root directory, and any
    /// other file keeps the relative path that it was pushed with.
    pub(crate) fn module_name(&self, n: usize) -> String {
        let unnamed = || format!("module-{n}.wasm");
        let Some(layer) = self.layers.get(n) else { return unnamed() };
        let keeps_path = |title: &&String| {
            LayerKind::from_media_type(&layer.media_type) != Ok(LayerKind::Module)
                && Path::new(title).components().all(|part| matches!(part, Component::Normal(_)))
        };
        let path = layer.annotations.get(TITLE).filter(keeps_path).map(String::as_str);
        layer.title().map_or_else(unnamed, |name| path.unwrap_or(name).to_owned())
    }

    /// Returns the position of the layer with the default entry module: the first module layer, or else the first file
    /// that is named like a module, unless a file `entrypoint` selects one.
    fn entry_layer(&self) -> Option<usize> {
        let position = |matches: &dyn Fn(&Descriptor) -> bool| self.layers.iter().position(matches);
        let has_entrypoint_file = position(&|layer| layer.title() == Some("entrypoint")).is_some();
        position(&|layer| LayerKind::from_media_type(&layer.media_type) == Ok(LayerKind::Module))
            .or_else(|| position(&Descriptor::is_module).filter(|_| !has_entrypoint_file))
    }

    /// Returns whether the config has a known media type. Any other is ignored, as the image specification requires.
    pub(crate) fn has_known_config(&self) -> bool {
        matches!(&*self.config.media_type, CONFIG | DOCKER_CONFIG | WASM_CONFIG | "")
    }

    fn parse_config(&self, config: &[u8]) -> Result<Config, String> {
        if config.is_empty() || !self.has_known_config() {
            return Ok(Config::default());
        }
        go_json::from_slice(config, IMAGE_CONFIG)
            .map_err(|error| format!("invalid OCI image configuration: {}", json_error(&error)))
    }

    /// Builds the engine's image configuration from the config blob.
    pub(crate) fn image_config(&self, config: &[u8]) -> Result<ImageConfig, String> {
        let parsed = self.parse_config(config)?;
        let execution = parsed.config.unwrap_or_default();
        let mut entrypoint = execution.entrypoint.unwrap_or_default();
        let first = self.entry_layer();
        if let (true, Some(layer), None) = (entrypoint.is_empty(), first, self.only_module()) {
            entrypoint = vec![format!("/{}", self.module_name(layer))];
        }
        let env = execution.env.unwrap_or_default();
        let env = env.iter().filter_map(|variable| variable.split_once('=')).map(|(k, v)| (k.into(), v.into()));
        let name = self.only_module().and_then(Descriptor::title).unwrap_or("module");
        Ok(ImageConfig {
            name: name.strip_suffix(".wasm").unwrap_or(name).into(),
            entrypoint,
            cmd: execution.cmd.unwrap_or_default(),
            env: env.collect(),
            working_dir: execution.working_dir.filter(|dir| !dir.is_empty()),
            user: execution.user.filter(|user| !user.is_empty()),
            code: Vec::new(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn large_index_accepts_null() {
        let mut text = br#"{"manifests": null}"#.to_vec();
        text.resize(200 << 10, b' ');
        assert!(Index::parse(Path::new("index.json"), &text).is_ok_and(|index| index.manifests.is_empty()));
    }
}
