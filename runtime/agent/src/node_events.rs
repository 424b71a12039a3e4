//! Events for the Node object.

use std::collections::BTreeMap;

use husk_apiserver::{Involved, Objects};
use husk_core::event::EventKind;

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

    /// Logs the message at the level of the event's kind.
    pub(crate) fn log(&self) {
        match self.kind {
            EventKind::Normal => tracing::info!("{}", self.message),
            EventKind::Warning => tracing::warn!("{}", self.message),
        }
    }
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
