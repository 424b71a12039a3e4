//! Methods of the `World` test harness that restore its node from persisted pod records, to simulate an agent restart,
//! a reboot or a handover. In a handover a new node takes over while the instances keep running.

use std::time::Duration;

use husk_core::io::{Input, InstanceRef, Outcome};
use husk_core::node::{Node, NodeConfig};
use husk_core::record::{Interruption, PodRecord};

use super::{Script, World};

impl World {
    /// Creates a world whose pod resumes from a record, at the time the record was saved.
    pub(crate) fn from_record(bytes: &[u8], interruption: Interruption, scripts: &[(&str, Script)]) -> Self {
        let record = Box::new(PodRecord::from_bytes(bytes).expect("a record"));
        let mut world = Self::empty(NodeConfig::default(), scripts);
        (world.uid, world.now) = (record.uid().clone(), record.saved_at());
        world.applied.push(world.uid.clone());
        world.stored.insert(world.uid.clone(), bytes.to_vec());
        match interruption {
            Interruption::Handover => {
                // An input that changes nothing causes a sync, which adds the status fields that the record predates.
                world.node.handle(world.now, Input::Restored { record, after: interruption });
                world.input(Input::TornDown { pod: world.uid.clone(), attempt: u32::MAX });
            }
            Interruption::AgentRestart | Interruption::Reboot => world.interrupt(interruption, 0.0),
        }
        world
    }

    /// Marks an instance as running, for a world that took over its pod from a record.
    pub(crate) fn mark_running(&mut self, container: &str, attempt: u32) -> InstanceRef {
        let instance = InstanceRef { pod: self.uid.clone(), container: container.into(), attempt };
        self.running.insert(instance.clone(), self.now);
        instance
    }

    /// Schedules the instance to exit after the given number of seconds.
    pub(crate) fn schedule_exit(&mut self, instance: InstanceRef, delay_seconds: u64, outcome: Outcome) {
        self.schedule_response(
            Duration::from_secs(delay_seconds),
            Input::Exited { instance, outcome, message: String::new() },
        );
    }

    /// Returns a new node restored from the pods' records: the current ones for a handover, otherwise the persisted
    /// ones.
    pub(super) fn restored(&self, interruption: Interruption) -> Node {
        let bytes_of = |uid| {
            let bytes = self.node.record(uid)?.to_bytes();
            let mut buffer = vec![0; bytes.len()];
            assert_eq!(
                (self.node.write_record(uid, &mut buffer), &buffer),
                (Some(bytes.len()), &bytes),
                "without a heap"
            );
            Some(bytes)
        };
        let current_records = || self.applied.iter().filter_map(bytes_of);
        let bytes: Vec<_> = match interruption {
            Interruption::Handover => current_records().collect(),
            Interruption::AgentRestart | Interruption::Reboot => self.stored.values().cloned().collect(),
        };
        let records = bytes.iter().map(|bytes| PodRecord::from_bytes(bytes).expect("a valid record"));
        let mut records: Vec<_> = records.collect();
        records.sort_by_key(PodRecord::accepted);
        let mut node = Node::new(self.config.clone());
        for input in &self.node_inputs {
            node.handle(self.now, input.clone());
        }
        for record in records.into_iter().map(Box::new) {
            node.handle(self.now, Input::Restored { record, after: interruption });
        }
        node
    }

    /// Simulates an agent restart or a reboot with `seconds` of downtime.
    pub(crate) fn interrupt(&mut self, interruption: Interruption, seconds: f64) {
        self.now = self.now + Duration::from_secs_f64(seconds);
        self.due.clear();
        self.node_inputs.retain(|input| !matches!(input, Input::Shutdown { .. }));
        self.running.clear();
        // The removal of pods that still have a record is reported again.
        self.gone.retain(|pod| !self.stored.contains_key(pod));
        let mut replica = self.restored(interruption);
        self.node = self.restored(interruption);
        self.drain_actions(Some(&mut replica));
        self.check_settled(self.now);
    }
}
