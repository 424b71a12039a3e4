//! Helpers that build valid and invalid bundles.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use husk_engine::{Metering, Target};
use husk_images::bundle::{
    self, BuildOptions, Bundle, BundleError, ForNode, Plan, PodFile, PrivateKey, TakenBundle, Trust,
};
use husk_images::{Digest, ImageStore, ImageTable};
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};
use tempfile::TempDir;

/// A temporary directory with the inputs of a bundle and a node's data directory.
pub(crate) struct Fixture(TempDir);

impl Fixture {
    pub(crate) fn new() -> Self {
        Self(tempfile::tempdir().expect("temp dir"))
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    /// Returns the node's data directory.
    pub(crate) fn data(&self) -> PathBuf {
        self.path("data")
    }

    pub(crate) fn store(&self) -> ImageStore {
        ImageStore::of(&self.data())
    }

    /// Writes a module whose content is unique to the given name.
    pub(crate) fn module(&self, name: &str) -> PathBuf {
        let path = self.path(&format!("{name}.wasm"));
        let text =
            format!(r#"(module (memory (export "memory") 1) (data (i32.const 0) {name:?}) (func (export "_start")))"#);
        fs::write(&path, wat::parse_str(text).expect("a module")).expect("written");
        path
    }

    /// Builds a bundle with one module and one pod of the same name for each image.
    pub(crate) fn build(&self, to: &str, images: &[&str]) -> PathBuf {
        self.build_for(to, images, &[])
    }

    /// Like `build`, with fake precompiled code for the targets.
    pub(crate) fn build_for(&self, to: &str, images: &[&str], targets: &[Target]) -> PathBuf {
        let pods =
            images.iter().map(|image| (file(&format!("{image}.yaml"), &pod(image, image)), self.path("."))).collect();
        let table = ImageTable::new(images.iter().map(|image| ((*image).to_owned(), self.module(image))));
        let path = self.path(to);
        let plan =
            Plan { name: "edge", pods, images: &table, targets, metering: Metering::Fuel, compile: &fake_compile };
        bundle::build(plan, &BuildOptions::default(), &path).expect("a bundle");
        path
    }

    /// Imports a bundle as a node that trusts these keys.
    pub(crate) fn import(&self, path: &Path, trust: &Trust) -> Result<TakenBundle, BundleError> {
        bundle::take(path, &self.data(), trust, &ForNode::default())
    }

    /// Returns all files in the node's data directory, by path.
    pub(crate) fn snapshot(&self) -> BTreeMap<String, Vec<u8>> {
        let mut files = BTreeMap::new();
        let data = self.data();
        add(&data, &data, &mut files);
        // Ignore lock files and staging directories, which even a failed import creates.
        files.retain(|name, _| {
            !name.ends_with("lock") && !name.ends_with("turn") && !name.starts_with("images/staging")
        });
        files
    }
}

fn add(root: &Path, dir: &Path, files: &mut BTreeMap<String, Vec<u8>>) {
    for entry in fs::read_dir(dir).into_iter().flatten().map(|entry| entry.expect("readable")) {
        let path = entry.path();
        match path.is_dir() {
            true => add(root, &path, files),
            false => {
                let name = path.strip_prefix(root).expect("below").display().to_string();
                drop(files.insert(name, fs::read(&path).expect("read")));
            }
        }
    }
}

/// A fake compiler. Real code is tested with the real binary.
pub(crate) fn fake_compile(target: Target, _: Metering, module: &[u8]) -> Result<Vec<u8>, String> {
    Ok(format!("{target} {}", module.len()).into_bytes())
}

pub(crate) fn file(name: &str, text: &str) -> PodFile {
    PodFile { name: name.into(), text: text.into() }
}

pub(crate) fn pod(name: &str, image: &str) -> String {
    format!(
        "apiVersion: v1\nkind: Pod\nmetadata: {{name: {name}}}\nspec:\n  containers:\n  - {{name: app, image: {image}}}\n"
    )
}

/// Returns a new key and a `Trust` that contains it.
pub(crate) fn key() -> (PrivateKey, Trust) {
    let key = PrivateKey::generate().expect("random numbers");
    let mut trust = Trust::default();
    trust.add(key.public());
    (key, trust)
}

/// Returns the error message for a bundle that fails to open.
pub(crate) fn open_error(path: &Path) -> String {
    match Bundle::open(path) {
        Ok(_) => panic!("{} was accepted", path.display()),
        Err(error) => error.to_string(),
    }
}

/// A bundle directory that a test modifies.
pub(crate) struct BundleDir(pub(crate) PathBuf);

impl BundleDir {
    pub(crate) fn json(&self, name: &str) -> Value {
        serde_json::from_slice(&fs::read(self.0.join(name)).expect("read")).expect("JSON")
    }

    pub(crate) fn put(&self, name: &str, value: &Value) {
        fs::write(self.0.join(name), value.to_string()).expect("written");
    }

    /// Modifies the index.
    pub(crate) fn index(&self, change: impl FnOnce(&mut Value)) {
        let mut index = self.json("index.json");
        change(&mut index);
        self.put("index.json", &index);
    }

    /// Modifies the manifest of an index entry, and updates the entry's digest and size.
    pub(crate) fn manifest(&self, entry: usize, change: impl FnOnce(&mut Value)) {
        self.index(|index| {
            let entry = &mut index["manifests"][entry];
            let mut manifest = self.json(&blob_path(entry));
            change(&mut manifest);
            let named = self.blob(manifest.to_string().as_bytes());
            (entry["digest"], entry["size"]) = (named["digest"].clone(), named["size"].clone());
        });
    }

    pub(crate) fn blob(&self, bytes: &[u8]) -> Value {
        let hex: String = Sha256::digest(bytes).iter().map(|byte| format!("{byte:02x}")).collect();
        fs::write(self.0.join("blobs/sha256").join(&hex), bytes).expect("written");
        json!({"digest": format!("sha256:{hex}"), "size": bytes.len()})
    }
}

/// Returns the path of a descriptor's blob within the layout.
pub(crate) fn blob_path(descriptor: &Value) -> String {
    let digest: Digest = descriptor["digest"].as_str().expect("a digest").parse().expect("a digest");
    format!("blobs/sha256/{}", digest.hex())
}
