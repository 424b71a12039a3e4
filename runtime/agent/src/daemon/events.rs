//! The Node's events about a start of the agent.

use husk_core::record::Interruption;
use husk_store::Opened;

use crate::node_events::NodeEvent;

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
