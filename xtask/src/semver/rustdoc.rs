//! Runs rustdoc with JSON output, and looks up items across the resulting crates.

use std::collections::HashMap;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use anyhow::{Context, Result};
use serde_json::Value;

use crate::run::{cargo, output, run_quietly};

/// A replacement for `rustdoc` that enables its unstable options and skips programs.
///
/// Build scripts track `RUSTC_BOOTSTRAP`, so setting it for Cargo would rebuild most dependencies.
const WRAPPER: &str = r#"#!/bin/sh
case " $* " in *" --crate-type bin "*) exit 0 ;; esac
RUSTC_BOOTSTRAP=1 exec rustdoc "$@"
"#;

/// The aliases in `compat.rs` are hidden items, and so are some items that a release has recorded.
const FLAGS: &str = "-Zunstable-options --output-format=json --document-hidden-items --cap-lints=allow";

/// The rustdoc output of several crates.
#[derive(Default)]
pub(super) struct Crates {
    documents: Vec<Value>,
    /// The document and the ID of each item, by kind and path of definition. IDs are valid only within a document.
    definitions: HashMap<String, (usize, String)>,
}

/// An item, with the document in which its IDs are valid.
#[derive(Clone, Copy)]
pub(super) struct Item<'a> {
    pub(super) document: &'a Value,
    pub(super) value: &'a Value,
}

impl Crates {
    /// Runs `cargo doc` with the arguments in `selection`, and adds the libraries of `packages`.
    pub(super) fn document(
        &mut self,
        manifest: &Path,
        build: &Path,
        selection: &[&str],
        packages: &[String],
    ) -> Result<()> {
        let wrapper = build.join("rustdoc-json");
        fs::create_dir_all(build).with_context(|| format!("cannot create {}", build.display()))?;
        fs::write(&wrapper, WRAPPER).with_context(|| format!("cannot write {}", wrapper.display()))?;
        fs::set_permissions(&wrapper, fs::Permissions::from_mode(0o755))?;

        // Cargo expects HTML and finds none, so it documents the crates again on every run.
        let mut doc = cargo();
        doc.args(["doc", "--locked", "--no-deps", "--lib"]).args(selection);
        doc.arg("--manifest-path").arg(manifest).arg("--target-dir").arg(build);
        doc.env("RUSTDOC", &wrapper).env("RUSTDOCFLAGS", FLAGS).env_remove("CARGO_ENCODED_RUSTDOCFLAGS");
        run_quietly(&mut doc)?;

        for package in packages {
            let file = build.join("doc").join(format!("{}.json", package.replace('-', "_")));
            let bytes = fs::read(&file).with_context(|| format!("rustdoc did not write {}", file.display()))?;
            self.add(serde_json::from_slice(&bytes).with_context(|| format!("cannot parse {}", file.display()))?);
            // A later run must not read the output of another checkout.
            fs::remove_file(&file)?;
        }
        Ok(())
    }

    fn add(&mut self, document: Value) {
        for (id, summary) in document["paths"].as_object().into_iter().flatten() {
            if summary["crate_id"] == 0 {
                self.definitions.insert(definition_key(summary), (self.documents.len(), id.clone()));
            }
        }
        self.documents.push(document);
    }

    /// Returns the root module of each crate.
    pub(super) fn roots(&self) -> impl Iterator<Item = Item<'_>> {
        self.documents.iter().map(|document| Item { document, value: &document["index"][document["root"].to_string()] })
    }

    /// Returns the item that `id` refers to in `document`, if one of the crates defines it.
    pub(super) fn find<'a>(&'a self, document: &'a Value, id: &Value) -> Option<Item<'a>> {
        let id = id.to_string();
        if let Some(value) = document["index"].get(&id).filter(|value| value["crate_id"] == 0) {
            return Some(Item { document, value });
        }

        let (index, id) = self.definitions.get(&definition_key(document["paths"].get(&id)?))?;
        let document = &self.documents[*index];
        Some(Item { document, value: document["index"].get(id)? })
    }
}

impl<'a> Item<'a> {
    pub(super) fn name(self) -> &'a str {
        text(&self.value["name"])
    }

    /// Returns the kind of the item, such as `struct`, and the data of that kind.
    pub(super) fn inner(self) -> (&'a str, &'a Value) {
        variant(&self.value["inner"])
    }

    /// Returns the items of this document that `ids` lists. Private items are omitted.
    pub(super) fn children(self, ids: &'a Value) -> impl Iterator<Item = Item<'a>> {
        array(ids)
            .iter()
            .filter_map(move |id| Some(Item { value: self.document["index"].get(id.to_string())?, ..self }))
    }

    pub(super) fn is_non_exhaustive(self) -> bool {
        array(&self.value["attrs"]).iter().any(|attribute| attribute == "non_exhaustive")
    }

    /// Returns whether the item itself has `#[doc(hidden)]`.
    pub(super) fn is_hidden(self) -> bool {
        array(&self.value["attrs"]).iter().any(|attribute| attribute["other"] == "#[doc(hidden)]")
    }
}

/// Returns the names of the workspace's library packages in `directory`.
pub(super) fn libraries(manifest: &Path, directory: &Path) -> Result<Vec<String>> {
    let directory = directory.canonicalize().with_context(|| format!("cannot find {}", directory.display()))?;
    let metadata =
        output(cargo().args(["metadata", "--no-deps", "--format-version=1", "--manifest-path"]).arg(manifest))?;
    let metadata: Value = serde_json::from_str(&metadata).context("cargo metadata printed invalid JSON")?;

    let packages = array(&metadata["packages"]).iter().filter(|package| {
        let manifest = Path::new(text(&package["manifest_path"])).canonicalize();
        manifest.is_ok_and(|manifest| manifest.starts_with(&directory))
            && array(&package["targets"]).iter().any(|target| target["kind"][0] == "lib")
    });
    Ok(packages.map(|package| text(&package["name"]).to_owned()).collect())
}

fn definition_key(summary: &Value) -> String {
    format!("{} {}", summary["kind"], summary["path"])
}

/// Returns the name and the data of an externally tagged enum value.
pub(super) fn variant(value: &Value) -> (&str, &Value) {
    let tagged = value.as_object().and_then(|object| object.iter().next());
    tagged.map_or((text(value), &Value::Null), |(name, data)| (name, data))
}

pub(super) fn array(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

pub(super) fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}
