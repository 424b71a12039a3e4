//! Builds a bundle from pod manifests, the images they reference, and precompiled code for each target. The output is
//! reproducible.

mod toolbox;

use std::collections::BTreeMap;
use std::fs;
use std::io::Read as _;
use std::path::{Path, PathBuf};

use husk_api::{Problem, go_json};
use husk_engine::{Image, Metering, Target};
use serde_json::Value;
use tempfile::TempDir;

use super::error::BundleError;
use super::pods::{ForNode, ImageUse, PodFile, check, join};
use super::read::{Bundle, MAX_FILES, MAX_IMAGES};
use super::version::VERSION;
use super::write::{Content, Contents, write};
use super::{NAME, PINNED_INDEX, is_bundle_name};
use crate::code::{CodeLayer, HUSK_FUEL, metering_name};
use crate::layout::{Layout, MAX_DOCUMENT, is_layout, is_tar};
use crate::oci::{
    CODE_LAYER, DOCUMENT, Descriptor, EMPTY_CONFIG, INDEX, Index, MANIFEST, Manifest, PODS, REF_NAME, TITLE, YAML_LAYER,
};
use crate::{Digest, ImageStore, ImageTable, Reference, StoreError, files};

/// Callback that compiles a module for a target.
pub type CompileFor<'a> = dyn Fn(Target, Metering, &[u8]) -> Result<Vec<u8>, String> + 'a;

/// Callback that compiles a module for a target with Husk's fuel counter. It returns `None` if the module needs wasmtime's.
pub type CompileWithHuskFuel<'a> = dyn Fn(Target, &[u8]) -> Result<Option<Vec<u8>>, String> + 'a;

/// Optional inputs for building a bundle. Start from `BuildOptions::default()`.
#[derive(Default)]
pub struct BuildOptions<'a> {
    /// Images to include although no manifest of the plan needs to use them.
    pub added: &'a [String],
    /// Version of the bundle. A node that has imported it rejects older bundles of the same name.
    pub version: Option<&'a semver::Version>,
    /// Compiler for further code that counts its own fuel. It is used only with [`Metering::Fuel`].
    pub husk_fuel: Option<&'a CompileWithHuskFuel<'a>>,
    /// Whether a module that has such code gets none from [`Plan::compile`]. Agents that predate Husk's fuel counter then
    /// have no code for it.
    pub husk_fuel_only: bool,
}

/// Inputs for building a bundle.
pub struct Plan<'a> {
    /// Name of the bundle.
    pub name: &'a str,
    /// Pod manifest files, each with the directory in which images next to it are looked up.
    pub pods: Vec<(PodFile, PathBuf)>,
    /// Mapping from image names to files.
    pub images: &'a ImageTable,
    /// Targets to precompile code for.
    pub targets: &'a [Target],
    /// Metering mode that the targets use to preempt guests.
    pub metering: Metering,
    /// Compiler callback.
    pub compile: &'a CompileFor<'a>,
}

/// Builds a bundle at `to`: a tar file if the name ends in `.tar`, otherwise a directory.
///
/// # Errors
/// Returns all problems with the manifests and image names, or the error of the first invalid image. Nothing is written
/// in that case.
pub fn build(mut plan: Plan<'_>, options: &BuildOptions<'_>, to: &Path) -> Result<Bundle, BundleError> {
    if !is_bundle_name(plan.name) {
        let name = plan.name.escape_debug();
        let detail = format!("`{name}` is not a valid bundle name: use only lower case letters, digits, `-` and `.`");
        return Err(BundleError::refused(to, detail));
    }
    if plan.pods.len() > MAX_FILES {
        let count = plan.pods.len();
        let detail = format!(
            "{count} manifest files exceed a bundle's limit of {MAX_FILES}: join files with `---`, or build several bundles"
        );
        return Err(BundleError::refused(to, detail));
    }

    plan.pods.sort_by(|a, b| a.0.name.cmp(&b.0.name));
    let images = plan.resolve_images(options.added)?;
    check_image_count(images.len(), to)?;

    let staging = StagingStore::open().map_err(io_error_at(to))?;
    let mut contents = Contents::new();
    contents.insert("oci-layout".into(), Content::Bytes(br#"{"imageLayoutVersion":"1.0.0"}"#.to_vec()));
    let mut manifests = vec![plan.pods_manifest(&mut contents)?];
    let mut add = |image: &ResolvedImage| -> Result<(), BundleError> {
        let mut descriptor = staging.image(&plan, options, image, &mut contents)?;
        descriptor.annotations.insert(REF_NAME.into(), image.reference.tagged());
        manifests.push(descriptor);
        Ok(())
    };
    images.values().try_for_each(&mut add)?;
    if let Some(toolbox) = plan.needed_toolbox(&images, &staging) {
        check_image_count(images.len() + 1, to)?;
        add(&toolbox)?;
    }
    let mut annotations = BTreeMap::from([(NAME.to_owned(), plan.name.to_owned())]);
    annotations.extend(options.version.map(|version| (VERSION.to_owned(), version.to_string())));
    let index = Index { schema_version: 2, media_type: INDEX.into(), manifests, annotations };
    contents.insert("index.json".into(), Content::Bytes(json(&index)?));
    write(&contents, to)?;
    // Read the bundle back, so that a defect is detected here and not on a node.
    Bundle::open(to)
}

/// Fails if a node would reject the bundle at `to` for its number of images.
fn check_image_count(count: usize, to: &Path) -> Result<(), BundleError> {
    if count <= MAX_IMAGES {
        return Ok(());
    }
    let detail = format!("{count} images exceed a bundle's limit of {MAX_IMAGES}: build several bundles");
    Err(BundleError::refused(to, detail))
}

/// An image reference that was resolved to a file.
struct ResolvedImage {
    reference: Reference,
    path: PathBuf,
    /// First place in the manifests that references the image.
    image_use: ImageUse,
}

impl Plan<'_> {
    /// Compiles a module, and returns each kind of code with the name of its metering.
    fn compile_module(
        &self,
        options: &BuildOptions<'_>,
        target: Target,
        module: &[u8],
    ) -> Result<Vec<(&'static str, Vec<u8>)>, String> {
        let husk_fuel = options.husk_fuel.filter(|_| self.metering == Metering::Fuel);
        let husk_fuel = husk_fuel.map(|compile| compile(target, module)).transpose()?.flatten();
        let mut kinds = Vec::new();
        if husk_fuel.is_none() || !options.husk_fuel_only {
            kinds.push((metering_name(self.metering), (self.compile)(target, self.metering, module)?));
        }
        kinds.extend(husk_fuel.map(|code| (HUSK_FUEL, code)));
        Ok(kinds)
    }

    /// Validates the pods and returns the images they reference and the added ones, keyed by full name.
    fn resolve_images(&self, added: &[String]) -> Result<BTreeMap<String, ResolvedImage>, BundleError> {
        let files: Vec<PodFile> = self.pods.iter().map(|(file, _)| file.clone()).collect();
        let duplicate = files.windows(2).find(|pair| pair[0].name == pair[1].name).map(|pair| &pair[0].name);
        if let Some(name) = duplicate {
            let message = "two files have this name: rename one of them".to_owned();
            let problem = Problem { file: name.clone(), document: 1, line: None, path: String::new(), message };
            return Err(BundleError::Pods(vec![problem]));
        }
        let node = ForNode::default();
        check(&files, &node).map_err(BundleError::Pods)?;
        if !files.is_empty() || added.is_empty() {
            join(self.name, Digest::of(b""), "", &files, &node).map_err(BundleError::Pods)?;
        }
        let (mut images, mut problems) = (BTreeMap::new(), Vec::new());
        let mut uses = Vec::new();
        for (file, base) in &self.pods {
            let pods = check(std::slice::from_ref(file), &node).map_err(BundleError::Pods)?;
            uses.extend(pods.images.into_iter().map(|image_use| (image_use, base.as_path())));
        }
        uses.extend(added.iter().map(|image| (ImageUse::added(image), Path::new("."))));
        for (image_use, base) in uses {
            match self.find(&image_use, base) {
                Ok((reference, path)) => {
                    self.add_image(ResolvedImage { reference, path, image_use }, &mut images, &mut problems)
                }
                Err(problem) => problems.push(problem),
            }
        }
        if problems.is_empty() { Ok(images) } else { Err(BundleError::Pods(problems)) }
    }

    /// Adds an image, or reports a problem if its name already refers to a different image.
    fn add_image(
        &self,
        resolved: ResolvedImage,
        images: &mut BTreeMap<String, ResolvedImage>,
        problems: &mut Vec<Problem>,
    ) {
        let name = resolved.reference.tagged();
        let first = images.get(&name);
        if first.is_some_and(|first| (&first.path, &first.reference) != (&resolved.path, &resolved.reference)) {
            problems.push(
                resolved.image_use.problem(format!("another image in this bundle is named {name}: rename one of them")),
            );
        } else if first.is_none() {
            images.insert(name, resolved);
        }
    }

    fn find(&self, image_use: &ImageUse, base: &Path) -> Result<(Reference, PathBuf), Problem> {
        let image = &image_use.image;
        let reference: Reference =
            image.parse().map_err(|error: crate::InvalidName| image_use.problem(error.to_string()))?;
        let path = self.images.resolve(image, base).map_err(|error| image_use.problem(error.to_string()))?;
        if reference.digest().is_some() && !self.targets.is_empty() {
            let message =
                "the image is pinned by digest, but precompiled code changes the digest: remove the digest or --target";
            return Err(image_use.problem(message));
        }
        Ok((reference, path))
    }

    fn pods_manifest(&self, contents: &mut Contents<'_>) -> Result<Descriptor, BundleError> {
        let layers = self.pods.iter().map(|(file, _)| {
            let mut layer = put(contents, YAML_LAYER, file.text.clone().into_bytes());
            layer.annotations.insert(TITLE.into(), file.name.clone());
            layer
        });
        let layers = layers.collect();
        let (schema_version, media_type, artifact_type) = (2, MANIFEST.into(), Some(PODS.into()));
        let config = put(contents, EMPTY_CONFIG, b"{}".to_vec());
        let manifest = Manifest { schema_version, media_type, artifact_type, config, layers };
        let mut descriptor = put(contents, MANIFEST, json(&manifest)?);
        descriptor.artifact_type = Some(PODS.into());
        Ok(descriptor)
    }
}

/// A temporary image store in which the referenced files are converted to images. It is deleted on drop.
struct StagingStore {
    dir: TempDir,
    store: ImageStore,
}

impl StagingStore {
    fn open() -> std::io::Result<Self> {
        let dir = tempfile::tempdir()?;
        let store = ImageStore::at(dir.path().join("images"));
        Ok(Self { dir, store })
    }

    /// Adds an image, its blobs and its precompiled code for each target to `contents`.
    fn image(
        &self,
        plan: &Plan<'_>,
        options: &BuildOptions<'_>,
        resolved: &ResolvedImage,
        contents: &mut Contents<'_>,
    ) -> Result<Descriptor, BundleError> {
        let ResolvedImage { reference, path, image_use } = resolved;
        let path = &self.to_binary(&crate::builtin::importable(path, self.dir.path()).map_err(io_error_at(path))?)?;
        let imported = self.store.import(path, Some(&reference.to_string()))?;
        let refused = |detail: String| BundleError::refused(path, detail);
        // A digest matches every tag of the same image.
        let Some(imported) = imported.first().filter(|first| imported.iter().all(|other| other.digest == first.digest))
        else {
            return Err(refused(format!("contains several images named {reference}")));
        };
        let pinned_index = reference.digest().filter(|digest| *digest != imported.digest);
        if let Some(digest) = pinned_index
            && !add_indexes(path, digest, imported.digest, contents)?
        {
            let message = format!("{} has the digest {}, not {digest}", path.display(), imported.digest);
            return Err(BundleError::Pods(vec![image_use.problem(message)]));
        }
        let manifest_path = self.store.blob(imported.digest);
        let text = files::read(&manifest_path, MAX_DOCUMENT).map_err(io_error_at(&manifest_path))?;
        let manifest = Manifest::parse(&text).map_err(refused)?;
        for blob in manifest.blobs() {
            contents.insert(blob_name(blob.digest), Content::File(self.store.blob(blob.digest)));
        }
        let code = self.code(plan, options, reference, imported.digest, path, contents)?;
        let text = match code.is_empty() && manifest.code().next().is_none() {
            true => text,
            false => with_code(&text, &code).map_err(|error| refused(error.to_string()))?,
        };
        let mut descriptor = put(contents, MANIFEST, text);
        descriptor.annotations.extend(pinned_index.map(|index| (PINNED_INDEX.into(), index.to_string())));
        Ok(descriptor)
    }

    /// Compiles every module of the image for every target, and returns the code layers.
    fn code(
        &self,
        plan: &Plan<'_>,
        options: &BuildOptions<'_>,
        reference: &Reference,
        digest: Digest,
        path: &Path,
        contents: &mut Contents<'_>,
    ) -> Result<Vec<Descriptor>, BundleError> {
        if plan.targets.is_empty() {
            return Ok(Vec::new());
        }
        let held = self.store.open_leased(&reference.with_digest(digest))?;
        let held = held.ok_or_else(|| BundleError::refused(path, "the image was removed during the build"))?;
        let mut layers = Vec::new();
        for (file, module) in held.image.module_files() {
            let bytes = Image::read_module(file).map_err(StoreError::from)?;
            for target in plan.targets {
                let kinds = plan.compile_module(options, *target, &bytes).map_err(|detail| {
                    let inside = held.image.root().and_then(|root| file.strip_prefix(root).ok());
                    let inside = inside.map(|inside| format!("{}: ", inside.display())).unwrap_or_default();
                    BundleError::refused(path, format!("{inside}cannot be compiled for {target}: {detail}"))
                })?;
                // Write the code to disk, because the code of all modules for all targets may not fit in memory.
                for (metering, code) in kinds {
                    let (digest, size) = (Digest::of(&code), code.len() as u64);
                    let code_path = self.dir.path().join(digest.hex());
                    fs::write(&code_path, &code).map_err(io_error_at(&code_path))?;
                    contents.insert(blob_name(digest), Content::File(code_path));
                    let mut layer = Descriptor::new(CODE_LAYER, digest, size);
                    layer.annotations = CodeLayer::new(module.into(), *target, metering).annotations();
                    layers.push(layer);
                }
            }
        }
        Ok(layers)
    }

    /// Converts a module in text format to binary format, because a node may be built without the text parser.
    fn to_binary(&self, path: &Path) -> Result<PathBuf, BundleError> {
        if !path.is_file() || is_tar(path).map_err(io_error_at(path))? {
            return Ok(path.to_path_buf());
        }
        let mut magic = [0; 4];
        let read = files::open(path).map_err(io_error_at(path))?.read(&mut magic).map_err(io_error_at(path))?;
        if magic[..read] == *b"\0asm" {
            return Ok(path.to_path_buf());
        }
        let bytes = Image::read_module(path).map_err(StoreError::from)?;
        let dir = tempfile::tempdir_in(self.dir.path()).map_err(io_error_at(path))?.keep();
        let binary = dir.join(path.file_name().unwrap_or_default()).with_extension("wasm");
        fs::write(&binary, bytes).map_err(io_error_at(&binary))?;
        Ok(binary)
    }
}

/// Copies the indexes that lead from `index` to `image` from the layout at `path`. Returns whether there are any.
fn add_indexes(path: &Path, index: Digest, image: Digest, contents: &mut Contents<'_>) -> Result<bool, StoreError> {
    if !is_layout(path) && !is_tar(path).unwrap_or(false) {
        return Ok(false);
    }
    let layout = Layout::open(path)?;
    let resolved = layout.resolve(&Descriptor::new(INDEX, index, 0));
    let Some(resolved) = resolved.ok().filter(|resolved| resolved.digest == image) else { return Ok(false) };
    for index in resolved.indexes {
        put(contents, INDEX, layout.verified_document(index)?);
    }
    Ok(true)
}

/// Returns the manifest with its code layers replaced by `code`. All other content is preserved.
pub(super) fn with_code(manifest: &[u8], code: &[Descriptor]) -> Result<Vec<u8>, serde_json::Error> {
    let mut manifest: Value = go_json::from_slice(manifest, DOCUMENT)?;
    let Some(layers) = manifest.get_mut("layers").and_then(Value::as_array_mut) else {
        return Err(serde::de::Error::missing_field("layers"));
    };

    layers.retain(|layer| layer["mediaType"] != CODE_LAYER);
    for layer in code {
        layers.push(serde_json::to_value(layer)?);
    }
    serde_json::to_vec(&manifest)
}

pub(super) fn blob_name(digest: Digest) -> String {
    format!("blobs/sha256/{}", digest.hex())
}

/// Adds `bytes` to `contents` as a blob and returns its descriptor.
pub(super) fn put(contents: &mut Contents<'_>, media_type: &str, bytes: Vec<u8>) -> Descriptor {
    let descriptor = Descriptor::new(media_type, Digest::of(&bytes), bytes.len() as u64);
    contents.insert(blob_name(descriptor.digest), Content::Bytes(bytes));
    descriptor
}

fn json(value: &impl serde::Serialize) -> Result<Vec<u8>, BundleError> {
    serde_json::to_vec(value).map_err(|error| BundleError::refused(Path::new("index.json"), error.to_string()))
}

pub(super) fn io_error_at(path: &Path) -> impl FnOnce(std::io::Error) -> BundleError {
    move |source| StoreError::Io { path: path.to_path_buf(), source }.into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn code_is_added_with_keys_in_any_case() {
        let code = [Descriptor::new(CODE_LAYER, Digest::of(b"code"), 4)];
        let text = format!(r#"{{"Layers": [{{"MediaType": "{CODE_LAYER}"}}]}}"#);
        let changed = with_code(text.as_bytes(), &code).expect("valid");

        let manifest: Value = serde_json::from_slice(&changed).expect("JSON");
        assert_eq!(manifest, serde_json::json!({"layers": code}));
        assert!(with_code(b"{}", &code).is_err());
    }
}
