//! Formats an inventory as a CycloneDX 1.6 document in JSON.

use std::process::Command;

use anyhow::Result;
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

use super::{Component, Inventory};
use crate::run::output;

/// The reference to the artefact itself.
const ROOT: &str = "artefact";

/// Returns the document. `date` is in seconds since the Unix epoch.
pub(super) fn render(inventory: &Inventory, date: u64) -> Result<String> {
    let timestamp = output(Command::new("date").args(["--utc", &format!("--date=@{date}"), "+%FT%TZ"]))?;
    let mut dependencies = vec![json!({"ref": ROOT, "dependsOn": inventory.direct})];
    dependencies.extend(inventory.components.iter().map(|(id, it)| json!({"ref": id, "dependsOn": it.dependencies})));

    let mut document = json!({
        "bomFormat": "CycloneDX",
        "specVersion": "1.6",
        "version": 1,
        "metadata": {
            "timestamp": timestamp,
            "component": {"bom-ref": ROOT, "type": inventory.kind, "name": inventory.name, "version": inventory.version},
        },
        "components": inventory.components.values().map(component).collect::<Vec<_>>(),
        "dependencies": dependencies,
    });
    document["serialNumber"] = serial_number(&document.to_string()).into();

    // Without indentation, because the document takes space in a slot.
    Ok(format!("{document}\n"))
}

fn component(component: &Component) -> Value {
    let mut value = json!({"bom-ref": component.id(), "type": component.kind, "name": component.name});
    if !component.version.is_empty() {
        value["version"] = json!(component.version);
    }
    if let Some(purl) = &component.purl {
        value["purl"] = json!(purl);
    }
    if let Some(license) = &component.license {
        value["licenses"] = json!([{"expression": license}]);
    }
    if let Some(sha256) = &component.sha256 {
        value["hashes"] = json!([{"alg": "SHA-256", "content": sha256}]);
    }
    value
}

/// Returns a UUID of version 8 (RFC 9562) that is derived from the content, because a random one is not reproducible.
fn serial_number(content: &str) -> String {
    let hex = format!("{:x}", Sha256::digest(content));
    format!("urn:uuid:{}-{}-8{}-8{}-{}", &hex[..8], &hex[8..12], &hex[12..15], &hex[15..18], &hex[18..30])
}
