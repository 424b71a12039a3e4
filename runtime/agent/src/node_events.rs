//! Events for the Node object.

use std::collections::BTreeMap;

use husk_apiserver::{Involved, Objects};
use husk_core::event::EventKind;
use husk_core::record::Interruption;
use husk_store::Opened;

/// An event of the Node that has not been recorded yet.
#[derive(Debug)]
pub(crate) struct NodeEvent {
    pub(crate) kind: EventKind,
    pub(crate) reason: &'static str,
    pub(crate) message: String,
}

impl NodeEvent {
    pub(crate) fn normal(reason: &'static str, message: String) -> Self {
        Self { kind: EventKind::Normal, reason, message }
    }

    pub(crate) fn warning(reason: &'static str, message: String) -> Self {
        Self { kind: EventKind::Warning, reason, message }
    }
}

/// Returns the events for a start of the agent: the start itself, a reboot, and any problems with the store.
pub(crate) fn for_start(opened: &Opened, node: &str, boot_id: &str) -> Vec<NodeEvent> {
    let version = env!("CARGO_PKG_VERSION");
    let mut events = vec![NodeEvent::normal("Starting", format!("Starting husk agent {version}."))];
    if opened.interruption == Some(Interruption::Reboot) {
        let message = format!("Node {node} has been rebooted, boot id: {boot_id}");
        events.push(NodeEvent::warning("Rebooted", message));
    }
    if let Some(set_aside) = &opened.set_aside {
        events.push(NodeEvent::warning("StateSetAside", set_aside.to_string()));
    }
    events.extend(crate::state::upkeep::events(&opened.store));
    if let Some(locked) = opened.store.locked_secrets() {
        events.push(NodeEvent::warning("SecretsLocked", locked.to_string()));
    }
    for unreadable in &opened.unreadable {
        let message = format!("pod {}: {}", unreadable.uid, unreadable.error);
        events.push(NodeEvent::warning("StateUnreadable", message));
    }
    events.extend(crate::state::unreadable::report(&opened.store));
    if let Some(error) = &opened.degraded {
        events.push(NodeEvent::warning("StateNotWritten", error.to_string()));
    }
    events
}

/// Returns events for the peripherals that became unavailable or available. Both maps hold the reason for each
/// unavailable peripheral.
pub(crate) fn for_devices(before: &BTreeMap<String, String>, current: &BTreeMap<String, String>) -> Vec<NodeEvent> {
    let lost = current.iter().filter(|(name, why)| before.get(*name) != Some(why));
    let lost = lost.map(|(name, why)| {
        tracing::warn!(device = name, why, "a device can't be used");
        NodeEvent::warning("DeviceUnavailable", format!("{name}: {why}"))
    });
    let recovered = before.keys().filter(|name| !current.contains_key(*name));
    let recovered = recovered.map(|name| {
        tracing::info!(device = name, "a device can be used again");
        NodeEvent::normal("DeviceAvailable", format!("{name}: available again"))
    });
    lost.chain(recovered).collect()
}

/// Records node events. A failure is only logged, because each event's source has already logged its content.
pub(crate) async fn record(objects: &Objects, node: &str, events: Vec<NodeEvent>) {
    for NodeEvent { kind, reason, message } in events {
        if let Err(error) = objects.record_occurrence(Involved::Node, node, kind, reason, &message).await {
            tracing::warn!(%error, reason, "cannot record a node event");
        }
    }
}
