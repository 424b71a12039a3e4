//! Takes only the precompiled code from a bundle that a system update brings.

use std::io::Read as _;
use std::path::Path;

use husk_engine::Target;

use super::build::io_error_at;
use super::error::BundleError;
use super::read::Bundle;
use crate::ImageStore;
use crate::code::{AcceptedCode, CodeLayer};
use crate::layout::wrong_digest;
use crate::proof::Proof;
use crate::store::staging::Staging;

/// Adds a bundle's code for `engine` and this target to the stored images that contain the same modules. They keep
/// their other code, and the bundle's pods and other images are ignored.
///
/// The bundle's own signatures are not checked. The caller must have verified that a trusted key signed the whole file.
///
/// # Errors
/// Fails if the bundle is damaged, or if the store cannot be written. Nothing is changed in that case.
pub fn add_trusted_code(path: &Path, data_dir: &Path, engine: &str) -> Result<(), BundleError> {
    let (bundle, store) = (Bundle::open(path)?, ImageStore::of(data_dir));
    let (staging, mut accepted) = (Staging::begin(&store)?, Vec::new());
    let layers = bundle.images.iter().flat_map(|image| image.manifest.code().zip(&image.code));
    for (layer, code) in layers.filter(|(_, code)| code.engine == engine && code.target == Target::here().name()) {
        let (found, _) = staging.copy(bundle.layout().blob(layer.digest)?, layer.size, path)?;
        if found != layer.digest {
            return Err(wrong_digest(path, layer.digest, found).into());
        }
        let CodeLayer { module, metering, engine, .. } = code.clone();
        accepted.push(AcceptedCode { module, blob: layer.digest, metering, engine });
    }

    let blobs = accepted.iter().map(|code| code.blob).collect();
    let mut proof = Proof { blobs, ..Proof::from_header(&bundle.header) };
    for image in &bundle.images {
        let mut text = String::new();
        bundle.layout().blob(image.descriptor.digest)?.read_to_string(&mut text).map_err(io_error_at(path))?;
        proof.manifests.push(text);
    }
    Ok(store.add_code(&staging, &accepted, proof)?)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use husk_engine::{ENGINE_VERSION, Metering};

    use super::*;
    use crate::ImageTable;
    use crate::bundle::{BuildOptions, ForNode, Plan, PrivateKey, Trust, build, sign, take};
    use crate::index::Index;
    use crate::store::export::Export;

    #[test]
    fn code_is_added_beside_that_of_old_engine() {
        let dir = tempfile::tempdir().expect("temp dir");
        let path = |name: &str| dir.path().join(name);
        let module = wat::parse_str(r#"(module (func (export "_start")))"#).expect("a module");
        fs::write(path("app.wasm"), module).expect("written");
        let images = ImageTable::new([("app".to_owned(), path("app.wasm"))]);
        for name in ["old.tar", "new.tar"] {
            let compile = |_: Target, _: Metering, _: &[u8]| Ok(name.as_bytes().to_vec());
            let (pods, targets, metering) = (Vec::new(), &[Target::here()], Metering::Fuel);
            let plan = Plan { name: "edge", pods, images: &images, targets, metering, compile: &compile };
            let added = &["app:1".to_owned()];
            build(plan, &BuildOptions { added, ..BuildOptions::default() }, &path(name)).expect("a bundle");
        }
        let (key, mut trust) = (PrivateKey::generate().expect("random numbers"), Trust::default());
        trust.add(key.public());
        sign(&path("old.tar"), &key).expect("signed");
        take(&path("old.tar"), &path("data"), &trust, &ForNode::default()).expect("imported");
        // Make the store look as if an earlier engine had imported the bundle.
        let store = ImageStore::of(&path("data"));
        let mut index = Index::clone(&Index::load(store.folder()).expect("an index"));
        for code in index.images.values_mut().flat_map(|record| &mut record.code) {
            code.engine = "old".into();
        }
        index.save(store.folder()).expect("saved");

        let lacking = |engine: &str| store.images_without_code(engine, Metering::Fuel).expect("a list").len();
        assert_eq!((lacking("old"), lacking(ENGINE_VERSION)), (0, 1));
        add_trusted_code(&path("new.tar"), &path("data"), "other").expect("nothing to add");
        assert_eq!(lacking("other"), 1);
        add_trusted_code(&path("new.tar"), &path("data"), ENGINE_VERSION).expect("added");
        assert_eq!((lacking("old"), lacking(ENGINE_VERSION)), (0, 0));
        for code in ["old.tar", "new.tar"] {
            assert!(store.blob(crate::Digest::of(code.as_bytes())).is_file(), "{code}");
        }
    }

    #[test]
    fn code_is_added_to_a_signed_image_that_has_none() {
        let dir = tempfile::tempdir().expect("temp dir");
        let path = |name: &str| dir.path().join(name);
        let module = wat::parse_str(r#"(module (func (export "_start")))"#).expect("a module");
        fs::write(path("app.wasm"), module).expect("written");
        let images = ImageTable::new([("app".to_owned(), path("app.wasm"))]);
        for (name, targets) in [("plain.tar", &[][..]), ("native.tar", &[Target::here()])] {
            let compile = |_: Target, _: Metering, _: &[u8]| Ok(b"code".to_vec());
            let metering = Metering::Fuel;
            let plan = Plan { name: "edge", pods: Vec::new(), images: &images, targets, metering, compile: &compile };
            let added = &["app:1".to_owned()];
            build(plan, &BuildOptions { added, ..BuildOptions::default() }, &path(name)).expect("a bundle");
        }

        let key = PrivateKey::generate().expect("random numbers");
        let mut trust = Trust::default();
        trust.add(key.public());
        sign(&path("plain.tar"), &key).expect("signed");
        take(&path("plain.tar"), &path("data"), &trust, &ForNode::default()).expect("imported");

        let store = ImageStore::of(&path("data"));
        let lacking = || store.images_without_code(ENGINE_VERSION, Metering::Fuel).expect("a list").len();
        assert_eq!(lacking(), 1);
        add_trusted_code(&path("native.tar"), &path("data"), ENGINE_VERSION).expect("added");
        assert_eq!(lacking(), 0);

        // A restore accepts that code only with the signature of its own bundle.
        let restored_code = |new: &str| {
            let saved = Export::begin(&path("data")).index().expect("readable").expect("an index");
            saved.install(&[], &path(new), &path("data"), Some(&trust)).expect("installed");
            let index = ImageStore::of(&path(new)).snapshot().expect("an index");
            index.images.values().map(|record| record.code.len()).sum::<usize>()
        };
        assert_eq!(restored_code("first"), 0);
        sign(&path("native.tar"), &key).expect("signed");
        add_trusted_code(&path("native.tar"), &path("data"), ENGINE_VERSION).expect("added");
        assert_eq!(restored_code("second"), 1);
    }
}
