//! Human-readable messages for the compact codes that a board reports.

use husk_core::event::EventKind::{self, Normal, Warning};
use husk_mcu_wire::admission::{Admission, Rejection, Resource};
use husk_mcu_wire::bundle::{BundleError, DIGEST};
use husk_mcu_wire::message::{Cause, NodeEvent};
use husk_mcu_wire::{Board, Slot};
use serde_json::{Value, json};

use crate::sources;

/// Returns the `reason` and `message` of a rejected pod, in the kubelet's format (RES-08).
pub(crate) fn rejection(board: &Board, rejection: Rejection) -> (String, String) {
    let Rejection { resource, requested, used, capacity } = rejection;
    let (name, advice) = match resource {
        Resource::Pods => ("pods", ""),
        Resource::Containers => ("containers", ""),
        Resource::Probes => ("probes", ""),
        Resource::Cpu => ("cpu", ""),
        Resource::Specs => ("specs", "; specs are the bytes of names, images, probes and restart rules"),
        Resource::Memory => ("memory", "; each container, exec probe and exec hook needs its own memory plus stacks"),
        Resource::Device(at) => (board.devices.get(usize::from(at)).copied().unwrap_or("device"), ""),
    };
    let amounts = format!("requested: {requested}, used: {used}, capacity: {capacity}");
    (format!("OutOf{name}"), format!("Pod was rejected: Node didn't have enough resource: {name}, {amounts}{advice}"))
}

/// Returns the type, reason and message of a node event on a board with these pods.
pub(crate) fn event(event: NodeEvent, pods: &[Value]) -> (EventKind, &'static str, String) {
    match event {
        NodeEvent::Started(cause @ (Cause::PowerOn | Cause::Requested | Cause::Update)) => {
            (Normal, "Starting", format!("The board has started: {cause}"))
        }
        NodeEvent::Started(cause) => (Warning, "Rebooted", format!("The board was reset: {cause}")),
        NodeEvent::BundleRefused(slot, error) => (Warning, "BundleRefused", format!("Slot {slot:?}: {error}")),
        NodeEvent::BundleAccepted => {
            (Normal, "BundleAccepted", "The new bundle was accepted: its pods are Ready".into())
        }
        NodeEvent::RolledBack => {
            let why = "were not Ready in time, or the board was reset first";
            (Warning, "RolledBack", format!("The pods of the new bundle {why}: rolled back to the previous bundle"))
        }
        NodeEvent::StateFailed => (Warning, "StateNotWritten", "A record could not be written to the flash".into()),
        NodeEvent::Stopped(pod, container, code) => {
            let pod = pods.get(usize::from(pod)).unwrap_or(&Value::Null);
            let container = containers(pod).nth(container.into()).unwrap_or_default();
            (
                Normal,
                "Stopped",
                format!("Container {container} of pod {} ended with exit code {code}", meta(pod, "name")),
            )
        }
    }
}

/// Returns the names of a pod's containers, in the order in which a board numbers them.
pub(crate) fn containers(pod: &Value) -> impl Iterator<Item = &str> {
    let lists = ["initContainers", "containers"].into_iter().filter_map(|list| pod["spec"][list].as_array());
    lists.flatten().filter_map(|container| container["name"].as_str())
}

/// Returns a string field of an object's metadata.
pub(crate) fn meta<'a>(object: &'a Value, field: &str) -> &'a str {
    object["metadata"][field].as_str().unwrap_or_default()
}

/// Describes a bundle's contents and resource usage, as text and as JSON.
///
/// # Errors
/// Fails if the bytes are not a bundle or are corrupt.
pub fn describe(bytes: &[u8]) -> Result<(String, Value), BundleError> {
    let manifest = sources::read_file(bytes)?.manifest;
    let board = Board::named(manifest.board).ok_or(BundleError::OtherBoard)?;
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
    let digest: String = bytes[DIGEST].iter().map(|byte| format!("{byte:02x}")).collect();
    let digest = format!("sha256:{digest}");
    Ok((
        text,
        json!({"name": name, "board": board.name, "digest": digest, "flash": flash, "memory": memory, "pods": pods}),
    ))
}
