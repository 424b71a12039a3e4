//! Built-in images in the output of `husk image`.

use anyhow::Result;
use husk_images::{BuiltinImage, ImageStore, ImageTable, StoreError};
use serde_json::{Value, json};

use super::list;
use crate::cells::{bytes, columns};

/// Returns a table with one row per built-in image.
pub(super) fn table() -> String {
    let mut rows = vec![["IMAGE", "DIGEST", "SIZE", "ALIASES", ""].map(String::from)];
    for image in BuiltinImage::all() {
        rows.push([
            image.name().to_owned(),
            image.digest().hex()[..12].to_owned(),
            bytes(image.module().len() as u64),
            image.aliases().collect::<Vec<_>>().join(","),
            String::new(),
        ]);
    }
    columns(&rows)
}

/// Returns the built-in images as a JSON array.
pub(super) fn json() -> Result<String> {
    Ok(serde_json::to_string_pretty(&BuiltinImage::all().iter().map(describe).collect::<Vec<_>>())?)
}

/// Describes the image of that name in the store or, if there is none, the built-in image.
pub(super) fn inspect(store: &ImageStore, name: &str) -> Result<Value> {
    match (store.find(name), ImageTable::new([]).builtin(name)) {
        (Err(StoreError::Unknown(_)), Some(image)) => Ok(describe(image)),
        (found, _) => list::inspect_json(store, &found?),
    }
}

fn describe(image: &BuiltinImage) -> Value {
    json!({
        "digest": image.digest().to_string(),
        "names": std::iter::once(image.name()).chain(image.aliases()).collect::<Vec<_>>(),
        "bytes": image.module().len(),
        "builtin": true,
    })
}
