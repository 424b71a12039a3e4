//! Reports stalled loops as node events.

use std::collections::BTreeMap;

use husk_apiserver::Objects;
use husk_util::{LoopStatus, STALL_TIMEOUT, Supervisor, idle, supervise};

use crate::node_events::{self, NodeEvent};

/// Records an event for each stall. Never returns.
pub(crate) async fn report(supervisor: Supervisor, objects: Objects, node: String) {
    supervise("stall-events", || follow(&supervisor, &objects, &node)).await;
}

async fn follow(supervisor: &Supervisor, objects: &Objects, node: &str) {
    let mut reported = BTreeMap::new();
    loop {
        idle(supervisor.stalled()).await;

        let current = supervisor.statuses();
        let changed = current.iter().filter(|(name, status)| status.stalls > 0 && reported.get(*name) != Some(*status));
        let events = changed.map(|(name, status)| event(name, status)).collect();
        node_events::record(objects, node, events).await;
        reported = current;
    }
}

fn event(name: &str, status: &LoopStatus) -> NodeEvent {
    let (reason, response) = match status.restarts {
        0 => ("LoopStalled", "/livez fails if it stays stalled"),
        _ => ("LoopRestarted", "it was restarted, and /livez fails if that does not help"),
    };
    NodeEvent::warning(reason, format!("Loop {name} made no progress for {STALL_TIMEOUT:?}; {response}"))
}
