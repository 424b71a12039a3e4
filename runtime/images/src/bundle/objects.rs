//! Reads the objects in the manifest file of a bundle.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::path::Path;

use husk_api::bundle::{Claim, Head, describe, is_kept};
use husk_api::manifest::{Audience, Catalog, Reader};
use husk_api::static_pod::images_key;
use husk_api::view;
use husk_util::spare;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::pods::ForNode;
use crate::error::io_error_at;
use crate::index::BundleRecord;
use crate::paths::pods_path;
use crate::{Digest, StoreError};

/// The identity of an object, as its manifest gives it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ObjectId {
    /// The object's kind.
    pub kind: String,
    /// The namespace, which is empty for a kind that has none.
    pub namespace: String,
    /// The name. That of a Pod lacks the node's suffix.
    pub name: String,
}

impl std::fmt::Display for ObjectId {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&describe(&self.kind, &self.namespace, &self.name))
    }
}

/// The objects that a bundle defines, except those that another one has taken over.
#[derive(Debug, Default)]
pub(super) struct Contents {
    pub(super) items: BTreeMap<ObjectId, Item>,
    /// The digest that the index records for the file, if the bundle is installed.
    pub(super) file: Option<Digest>,
}

/// The objects of the installed bundles, by name. With it, a series of imports parses each bundle's file only once.
#[derive(Debug, Default)]
pub struct InstalledContents(pub(super) RefCell<BTreeMap<String, Contents>>);

/// One definition of an object.
#[derive(Debug)]
pub(super) struct Item {
    /// The object's name in the head of the file.
    pub(super) key: String,
    pub(super) rank: i32,
    /// The names of its images.
    pub(super) images: Vec<String>,
    /// Whether it stays on the node when its document is removed.
    pub(super) is_kept: bool,
    json: Value,
    images_digest: Option<String>,
}

impl Item {
    /// Returns whether both have the same manifest, and images with the same content.
    pub(super) fn is_same(&self, other: &Self) -> bool {
        self.json == other.json && self.images_digest == other.images_digest
    }
}

impl Contents {
    /// Reads the text of a file. Without a catalog, only pods, workloads, configuration and network objects are found.
    pub(super) fn read(text: &str, catalog: Option<&dyn Catalog>, node: &ForNode) -> Self {
        let head = Head::new(text);
        let mut items = BTreeMap::new();

        for entry in Reader::new(catalog, Audience::Agent, node.gates).read(text, "").entries {
            let key = images_key(&entry);
            let Claim::Rank(rank) = head.claim(&key) else { continue };

            let json = entry.named_json();
            let item = Item {
                rank,
                images: entry.images().into_iter().map(|(_, image)| image).collect(),
                is_kept: is_kept(entry.kind, view::Object::new(&json).spec()),
                images_digest: head.images_digest(&key).map(str::to_owned),
                key,
                json,
            };
            items.insert(ObjectId { kind: entry.kind.to_owned(), namespace: entry.namespace, name: entry.name }, item);
        }
        Self { items, file: None }
    }
}

/// Returns the text of an installed bundle's file. It is empty if the bundle has only images.
pub(super) fn read_installed(data_dir: &Path, name: &str, record: &BundleRecord) -> Result<String, StoreError> {
    if record.pods.is_none() {
        return Ok(String::new());
    }

    let path = pods_path(data_dir, name);
    let bytes = spare::read(&path).map_err(io_error_at(&path))?;
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}
