//! Storage for pod records across simulated restarts.

use std::collections::HashMap;

use husk_core::Instant;
use husk_core::io::{PodUid, Urgency};
use husk_core::record::{Interruption, PodRecord};

use crate::broken::{Violation, rule};

/// A store for pod records.
pub trait Records {
    /// Stores a pod's record, replacing any earlier one.
    fn keep(&mut self, now: Instant, pod: &PodUid, record: Vec<u8>, urgency: Urgency);
    /// Deletes a pod's record.
    fn forget(&mut self, now: Instant, pod: &PodUid);
    /// Simulates a restart, and returns the stored records in the order in which the pods were accepted.
    ///
    /// # Errors
    /// Fails if a record cannot be read.
    fn reopen(&mut self, now: Instant, after: Interruption) -> Result<Vec<PodRecord>, Violation>;
}

/// An in-memory store that never loses a record.
#[derive(Default)]
pub(super) struct InMemory(HashMap<PodUid, Vec<u8>>);

impl Records for InMemory {
    fn keep(&mut self, _now: Instant, pod: &PodUid, record: Vec<u8>, _urgency: Urgency) {
        self.0.insert(pod.clone(), record);
    }

    fn forget(&mut self, _now: Instant, pod: &PodUid) {
        self.0.remove(pod);
    }

    fn reopen(&mut self, now: Instant, _after: Interruption) -> Result<Vec<PodRecord>, Violation> {
        let mut records = Vec::new();
        for (pod, bytes) in &self.0 {
            match PodRecord::from_bytes(bytes) {
                Ok(record) => records.push(record),
                Err(error) => rule!(false, now, "a record can be read", "record of {pod}: {error}"),
            }
        }
        records.sort_by_key(PodRecord::accepted);
        Ok(records)
    }
}
