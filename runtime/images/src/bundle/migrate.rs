//! Adds code for this version's engine to a bundle that another version has built.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use husk_engine::{
    ENGINE_VERSION, Metering, Target, is_release_1_code, is_translated_code, keep_release_1_conventions,
};
use serde_json::Value;

use super::build::{CompileFor, CompileWithHuskFuel, blob_name, io_error_at, put, with_code};
use super::error::BundleError;
use super::keys::PrivateKey;
use super::read::{Bundle, Image};
use super::sign::signature_name;
use super::write::{Content, Contents, write};
use crate::code::{CodeLayer, HUSK_FUEL, metering_name};
use crate::oci::{CODE_LAYER, Descriptor, MANIFEST};
use crate::{Digest, ImageStore, StoreError};

/// Takes a target, a module and its bytecode, and returns the code with its translation.
type Translate<'a> = dyn Fn(Target, &[u8], Vec<u8>) -> Result<Vec<u8>, String> + 'a;

/// The compilers of a migration.
pub struct Compilers<'a> {
    /// Generates code with wasmtime's metering.
    pub plain: &'a CompileFor<'a>,
    /// Generates code with Husk's fuel counter.
    pub husk_fuel: &'a CompileWithHuskFuel<'a>,
    /// Adds native code to the bytecode of a module whose old code has some.
    pub translate: &'a Translate<'a>,
}

/// Writes a copy of a bundle in which each piece of code also exists for this engine, signed only by `key`. The code of
/// other engines stays, so that the copy runs on nodes of either version. Returns the number of added layers. If there are
/// none, the copy has the digest and the signatures of the original.
///
/// # Errors
/// Fails if a module cannot be compiled. Nothing is written in that case.
pub fn migrate(
    bundle: &Bundle,
    compilers: &Compilers<'_>,
    key: Option<&PrivateKey>,
    to: &Path,
) -> Result<usize, BundleError> {
    let scratch = tempfile::tempdir().map_err(io_error_at(to))?;
    let kept = bundle.blobs.iter().copied().map(blob_name).chain(["oci-layout".into()]);
    let mut migration = Migration {
        bundle,
        compilers,
        scratch: scratch.path(),
        store: ImageStore::at(scratch.path().join("images")),
        contents: kept.map(|name| (name, Content::FromLayout(bundle.layout()))).collect(),
    };

    let malformed = |error: serde_json::Error| bundle.refused(error.to_string());
    let mut index: Value =
        husk_api::go_json::from_slice(bundle.layout().index_text(), crate::oci::DOCUMENT).map_err(malformed)?;
    let mut migrated = BTreeSet::new();
    let mut added = 0;
    // Several names can share one image.
    for image in bundle.images.iter().filter(|image| migrated.insert(image.descriptor.digest)) {
        let new_code = migration.missing_code(image)?;
        if new_code.is_empty() {
            continue;
        }
        added += new_code.len();

        let code: Vec<Descriptor> = image.manifest.code().cloned().chain(new_code).collect();
        let manifest = bundle.layout().verified_document(image.descriptor.digest)?;
        let manifest = put(&mut migration.contents, MANIFEST, with_code(&manifest, &code).map_err(malformed)?);
        migration.contents.remove(&blob_name(image.descriptor.digest));
        redirect(&mut index, image.descriptor.digest, &manifest);
    }

    let mut contents = migration.contents;
    let mut text = bundle.layout().index_text().to_vec();
    if added > 0 {
        text = serde_json::to_vec(&index).map_err(malformed)?;
    } else {
        let signatures = bundle.header.signatures.iter();
        contents.extend(signatures.map(|it| (signature_name(it.key), Content::Bytes(it.bytes.to_vec()))));
    }
    contents.extend(key.map(|key| (signature_name(key.public().id()), Content::Bytes(key.sign(&text).to_vec()))));
    contents.insert("index.json".into(), Content::Bytes(text));

    write(&contents, to)?;
    // Read the bundle back, so that a defect is detected here and not on a node.
    Bundle::open(to).map(|_| added)
}

/// Makes the entries of an index that refer to `old` refer to `new`.
fn redirect(index: &mut Value, old: Digest, new: &Descriptor) {
    let entries = index["manifests"].as_array_mut().into_iter().flatten();
    for entry in entries.filter(|entry| entry["digest"] == old.to_string()) {
        entry["digest"] = new.digest.to_string().into();
        entry["size"] = new.size.into();
    }
}

struct Migration<'a> {
    bundle: &'a Bundle,
    compilers: &'a Compilers<'a>,
    scratch: &'a Path,
    /// A temporary store, in which images are unpacked to find their modules.
    store: ImageStore,
    contents: Contents<'a>,
}

impl Migration<'_> {
    /// Compiles the code that an image has only for other engines, and returns the new layers.
    fn missing_code(&mut self, image: &Image) -> Result<Vec<Descriptor>, BundleError> {
        let has_own =
            |old: &CodeLayer| image.code.contains(&CodeLayer { engine: ENGINE_VERSION.into(), ..old.clone() });
        let missing: Vec<&CodeLayer> = image.code.iter().filter(|old| !has_own(old)).collect();
        if missing.is_empty() {
            return Ok(Vec::new());
        }

        let name = image.name.tagged();
        let refused = |detail: String| self.bundle.refused(format!("image {name}: {detail}"));
        self.store.import(self.bundle.path(), None)?;
        let opened = self.store.open_leased(&image.name.with_digest(image.descriptor.digest))?;
        let opened = opened.ok_or_else(|| refused("it cannot be unpacked".into()))?;

        let mut layers: Vec<Descriptor> = Vec::new();
        for (file, module) in opened.image.module_files() {
            let module = Digest::from(module);
            let mut binary = husk_engine::Image::read_module(file).map_err(StoreError::from)?;
            if self.is_of_release_1(image, module)? {
                keep_release_1_conventions(&mut binary);
            }

            let is_translated = self.is_translated(image, module)?;
            let of_module = missing.iter().filter(|code| code.module == module);
            let kinds: BTreeSet<(&str, &str)> = of_module.map(|code| (&*code.target, &*code.metering)).collect();
            for (target, metering) in kinds {
                let target: Target = target.parse().map_err(|error| refused(format!("{error}")))?;
                let failed = |detail| refused(format!("cannot be compiled for {target}: {detail}"));
                let (metering, mut code) = self.compile(target, metering, &binary).map_err(failed)?;
                if is_translated && target == Target::Pulley32 {
                    code = (self.compilers.translate)(target, &binary, code).map_err(failed)?;
                }

                let description = CodeLayer::new(module, target, metering);
                let mut layer = Descriptor::new(CODE_LAYER, Digest::of(&code), code.len() as u64);
                layer.annotations = description.annotations();
                if image.code.contains(&description)
                    || layers.iter().any(|known| known.annotations == layer.annotations)
                {
                    continue;
                }

                // Write the code to disk, because the code of all modules for all targets may not fit in memory.
                let path = self.scratch.join(layer.digest.hex());
                fs::write(&path, code).map_err(io_error_at(&path))?;
                self.contents.insert(blob_name(layer.digest), Content::File(path));
                layers.push(layer);
            }
        }
        Ok(layers)
    }

    /// Returns code with the metering of this name, and the name of the metering that it has received.
    fn compile(&self, target: Target, metering: &str, binary: &[u8]) -> Result<(&'static str, Vec<u8>), String> {
        let metering = match metering {
            HUSK_FUEL => match (self.compilers.husk_fuel)(target, binary)? {
                Some(code) => return Ok((HUSK_FUEL, code)),
                None => Metering::Fuel,
            },
            name => [Metering::Fuel, Metering::Epochs]
                .into_iter()
                .find(|known| metering_name(*known) == name)
                .ok_or_else(|| format!("unknown metering `{}`; use a newer husk", name.escape_debug()))?,
        };
        Ok((metering_name(metering), (self.compilers.plain)(target, metering, binary)?))
    }

    /// Returns whether a module was built with `--native`.
    fn is_translated(&self, image: &Image, module: Digest) -> Result<bool, BundleError> {
        let layers = image.manifest.code().zip(&image.code);
        for (layer, _) in layers.filter(|(_, code)| code.module == module) {
            let code = self.bundle.layout().blob(layer.digest)?;
            if is_translated_code(code).map_err(io_error_at(self.bundle.path()))? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Returns whether all code of a module follows the conventions of release 1.
    fn is_of_release_1(&self, image: &Image, module: Digest) -> Result<bool, BundleError> {
        let layers = image.manifest.code().zip(&image.code);
        for (layer, _) in layers.filter(|(_, code)| code.module == module) {
            let code = self.bundle.layout().blob(layer.digest)?;
            if !is_release_1_code(code).map_err(io_error_at(self.bundle.path()))? {
                return Ok(false);
            }
        }
        Ok(true)
    }
}
