//! The description of a bundle.

use husk_mcu_node::messages::{containers, meta, rejection};
use husk_mcu_wire::Slot;
use husk_mcu_wire::admission::Admission;
use husk_mcu_wire::bundle::{BundleError, DIGEST};
use serde_json::{Value, json};

use crate::sources;

/// Describes a bundle's contents and resource usage, as text and as JSON.
///
/// # Errors
/// Fails if the bytes are not a bundle or are corrupt.
pub fn describe(bytes: &[u8]) -> Result<(String, Value), BundleError> {
    let manifest = sources::read_file(bytes)?.manifest;
    let board = husk_mcu_node::model::board(manifest.board).ok_or(BundleError::OtherBoard)?;
    let mut admission = Admission::new(board, manifest.engine_heap);
    let (mut lines, mut pods) = (format!("\n  {:>7}  engine and modules", admission.memory()), Vec::new());
    for pod in manifest.pods.iter() {
        let object: Value = serde_json::from_slice(pod.object).map_err(|_| BundleError::Malformed)?;
        let before = admission.end();
        let rejected = admission.admit(&pod, &mut |_, _| {}).err().map(|why| rejection(board, why).0);
        let (name, memory) = (meta(&object, "name"), admission.end() - before);
        let inside = rejected.clone().unwrap_or_else(|| containers(&object).collect::<Vec<_>>().join(", "));
        lines += &format!("\n  {memory:>7}  pod {} ({})", name.escape_debug(), inside.escape_debug());
        pods.push(json!({"name": name, "memory": memory, "rejected": rejected}));
    }
    let (name, flash, memory) = (manifest.name, sources::flashed_part(bytes).len(), admission.memory());
    let text = format!(
        "bundle {} for {}: {flash} of {} bytes of flash, {memory} of {} bytes of memory{lines}\n  {:>7}  exec probes",
        name.escape_debug(),
        board.name,
        board.slot(Slot::A).len(),
        board.pool,
        memory - admission.end(),
    );
    let digest = format!("sha256:{}", husk_text::text::hex(&bytes[DIGEST]));
    Ok((
        text,
        json!({"name": name, "board": board.name, "digest": digest, "flash": flash, "memory": memory, "pods": pods}),
    ))
}
