//! Formats stored images as text and as JSON.

use std::time::SystemTime;

use anyhow::Result;
use husk_images::{ImageStore, StoredImage};
use jiff::Timestamp;
use serde_json::{Value, json};

use crate::cells::{NO_NAME, bytes, columns};

/// Returns a table with one row per image name.
pub(crate) fn table(images: &[StoredImage]) -> String {
    let mut rows = vec![["IMAGE", "DIGEST", "SIZE", "IN USE", "LAST USED"].map(String::from)];
    for image in images {
        let none = [NO_NAME.to_owned()];
        let names = if image.names.is_empty() { &none[..] } else { &image.names };
        for name in names {
            rows.push([
                name.clone(),
                image.digest.hex()[..12].to_owned(),
                bytes(image.bytes),
                if image.in_use { "yes" } else { "no" }.to_owned(),
                image.last_used.map_or_else(|| "never".to_owned(), time),
            ]);
        }
    }
    columns(&rows)
}

/// Returns the images as a JSON array.
pub(crate) fn json(images: &[StoredImage]) -> Result<String> {
    let images: Vec<Value> = images.iter().map(summary_json).collect();
    Ok(serde_json::to_string_pretty(&images)?)
}

/// Describes an image, including its manifest and configuration.
pub(crate) fn inspect_json(store: &ImageStore, image: &StoredImage) -> Result<Value> {
    let (manifest, config) = store.documents(image.digest)?;
    let mut value = summary_json(image);
    value["manifest"] = serde_json::from_str(&manifest)?;
    // An artifact's configuration may be empty, or in another format.
    value["config"] = serde_json::from_str(&config).unwrap_or_default();
    Ok(value)
}

fn summary_json(image: &StoredImage) -> Value {
    json!({
        "digest": image.digest.to_string(),
        "names": image.names,
        "bytes": image.bytes,
        "imported": time(image.imported),
        "lastUsed": image.last_used.map(time),
        "inUse": image.in_use,
    })
}

fn time(time: SystemTime) -> String {
    Timestamp::try_from(time).map_or_else(|_| "unknown".to_owned(), |time| format!("{time:.0}"))
}
