//! A second node, restored from the first node's records, that must return the same actions from then on.

use husk_core::io::PodUid;
use husk_core::record::{Interruption, PodRecord};
use husk_core::{Action, Input, Instant, Node, NodeConfig};

use crate::broken::{Violation, rule};
use crate::invariants::check_record;

/// A node restored from the records of another.
pub(super) struct RestoredNode {
    node: Node,
}

impl RestoredNode {
    /// Restores a node from the records of `node` at this instant.
    pub(super) fn restore<'a>(
        node: &Node,
        now: Instant,
        config: &NodeConfig,
        pods: impl Iterator<Item = &'a PodUid>,
        node_inputs: impl Iterator<Item = Input>,
    ) -> Result<Self, Violation> {
        let mut records = Vec::new();
        for record in pods.filter_map(|uid| node.record(uid)) {
            let bytes = record.to_bytes();
            check_record(now, &record, &bytes)?;
            records.extend(PodRecord::from_bytes(&bytes));
        }
        records.sort_by_key(PodRecord::accepted);
        let mut restored = Self { node: Node::new(config.clone()) };
        // Send the node's capacity first, so that no pod is admitted that does not fit.
        for input in node_inputs {
            restored.node.handle(now, input);
        }
        for record in records {
            restored.node.handle(now, Input::Restored { record: Box::new(record), after: Interruption::Handover });
        }
        let action = restored.node.poll_action();
        rule!(action.is_none(), now, "restored node has no pending actions", "it returned {action:?}");
        let (own, actual) = (node.next_wake(), restored.node.next_wake());
        rule!(own == actual, now, "restored node wakes at the same time", "{own:?}, restored {actual:?}");
        Ok(restored)
    }

    /// Sends the input that the original node received, or advances time if there is none.
    pub(super) fn handle(&mut self, now: Instant, input: Option<Input>) {
        match input {
            Some(input) => self.node.handle(now, input),
            None => self.node.advance(now),
        }
    }

    /// Checks that the restored node returns the same action as the original.
    pub(super) fn check(&mut self, now: Instant, action: Option<&Action>, node: &Node) -> Result<(), Violation> {
        let own = self.node.poll_action();
        rule!(own.as_ref() == action, now, "restored node returns the same actions", "{action:?}, restored {own:?}");
        if let Some(Action::StatusChanged { pod }) = action {
            let (status, actual) = (node.status(pod), self.node.status(pod));
            rule!(status == actual, now, "restored node reports the same status", "{status:?}, restored {actual:?}");
        }
        Ok(())
    }

    /// Checks that the restored node has the same next wake-up as the original.
    pub(super) fn check_wake(&self, now: Instant, node: &Node) -> Result<(), Violation> {
        let (wake, actual) = (node.next_wake(), self.node.next_wake());
        rule!(wake == actual, now, "restored node wakes at the same time", "{wake:?}, restored {actual:?}");
        Ok(())
    }
}
