//! Deletes expired events, and the oldest ones when there are too many.

use std::sync::atomic::Ordering;

use futures_util::FutureExt as _;
use jiff::{SignedDuration, Timestamp};

use crate::objects::Objects;
use crate::objects::event_correlator::GUEST_REASON;
use crate::resources::EVENTS;
use crate::storage::{Key, Object, Snapshot, Storage, StorageError};

/// Time to live of an event, as upstream.
const EVENT_TTL: SignedDuration = SignedDuration::from_hours(1);
/// Time for which a guest's warning counts as still occurring, because a lasting one is repeated within it.
const GUEST_WARNING_TIME: SignedDuration = SignedDuration::from_mins(6);
/// Maximum number of stored events. The oldest are deleted first.
const MAX_EVENTS: usize = 1000;
/// Number of new events between two garbage collections.
const GC_INTERVAL_EVENTS: usize = 100;

/// The state that one collection leaves for the next.
#[derive(Default)]
pub(super) struct OldEvents {
    /// The events that are deleted next, the oldest last.
    candidates: Vec<Candidate>,
    /// A revision, and a time before which no event of that revision was last seen.
    checked: Option<(u64, Timestamp)>,
}

impl OldEvents {
    /// Reads the events that were written since the last call, and returns a time before which none was last seen.
    fn earliest(&mut self, storage: &dyn Storage) -> Option<Timestamp> {
        let (revision, mut earliest) = self.checked.take()?;
        let mut changes = storage.watch(EVENTS.scope(None), revision).ok()?;
        while let Some(update) = changes.next_update().now_or_never() {
            earliest = update.ok()?.after.map_or(earliest, |event| last_seen(&event).min(earliest));
        }

        self.checked = Some((changes.revision(), earliest));
        Some(earliest)
    }

    /// Makes the events candidates, except for a limited number that still occur.
    fn read_all(&mut self, events: Snapshot) -> Result<(), StorageError> {
        let revision = events.revision;
        let mut candidates: Vec<Candidate> = Vec::with_capacity(events.len());
        for event in events {
            let event = event?;
            let key = EVENTS.key(event.namespace(), event.name());
            candidates.push(Candidate { last_seen: last_seen(&event), key, revision: event.revision() });
        }

        candidates.sort_unstable_by_key(|candidate| std::cmp::Reverse((candidate.last_seen, candidate.revision)));
        let earliest = candidates.last().map_or(Timestamp::MAX, |oldest| oldest.last_seen);

        let now = Timestamp::now();
        let current = candidates.partition_point(|candidate| candidate.last_seen > now);
        candidates.drain(..current.min(MAX_EVENTS / 4));
        *self = Self { candidates, checked: Some((revision, earliest)) };
        Ok(())
    }
}

/// An event as it was when all events were last read.
struct Candidate {
    last_seen: Timestamp,
    key: Key,
    revision: u64,
}

impl Objects {
    /// Deletes expired and surplus events once per [`GC_INTERVAL_EVENTS`] new ones.
    ///
    /// Reading all events costs much more than storing one. While the storage is full, their order is therefore
    /// determined once, and later collections continue with the next oldest. Otherwise they are read only
    /// if one may have expired.
    pub(crate) async fn collect_old_events(&self) -> Result<(), StorageError> {
        if !self.events.fetch_add(1, Ordering::Relaxed).is_multiple_of(GC_INTERVAL_EVENTS) {
            return Ok(());
        }

        let storage = self.storage(EVENTS.plural);
        let mut old = self.old_events.lock().await;
        let all = self.snapshot(&EVENTS.scope(None)).await?;
        let mut surplus = all.len().saturating_sub(MAX_EVENTS - GC_INTERVAL_EVENTS);
        let limit = Timestamp::now().checked_sub(EVENT_TTL).unwrap_or(Timestamp::MIN);
        let mut unread = Some(all);
        if surplus == 0 {
            old.candidates = Vec::new();
            if old.earliest(storage).is_some_and(|earliest| earliest >= limit) {
                return Ok(());
            }
        }

        loop {
            if old.candidates.is_empty()
                && let Some(all) = unread.take()
            {
                old.read_all(all)?;
            }
            let Some(oldest) = old.candidates.pop_if(|oldest| surplus > 0 || oldest.last_seen < limit) else { break };
            match storage.erase(&oldest.key, oldest.revision).await {
                Ok(_) => surplus = surplus.saturating_sub(1),
                // The event has recurred, or has already been deleted.
                Err(StorageError::Conflict) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }
}

fn last_seen(event: &Object) -> Timestamp {
    let time = event.field("lastTimestamp").as_str().or_else(|| event.meta().creation_timestamp());
    let time = time.and_then(|time| time.parse().ok()).unwrap_or(Timestamp::MIN);
    match event.field("reason").as_str() {
        Some(GUEST_REASON) => time.checked_add(GUEST_WARNING_TIME).unwrap_or(time),
        _ => time,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[tokio::test]
    async fn guest_warning_outlasts_routine_events() {
        for max_bytes in [50_000, usize::MAX] {
            let objects = Objects::new(std::sync::Arc::new(crate::Memory::evicting(max_bytes)));
            for index in 0..3 * MAX_EVENTS {
                let name = index.to_string();
                let (kind, reason) = if index == 0 { ("Warning", GUEST_REASON) } else { ("Normal", "Pulled") };
                let event = json!({
                    "lastTimestamp": Timestamp::now().to_string(), "metadata": {"name": name, "namespace": "a"},
                    "reason": reason, "source": {"host": "node"}, "type": kind,
                });
                objects.insert(&EVENTS.key("a", &name), event).await.expect("stored");
            }

            assert!(objects.read(&EVENTS.key("a", "0")).await.expect("readable").is_some());
            assert_eq!(objects.read(&EVENTS.key("a", "1")).await, Ok(None));
        }
    }

    #[tokio::test]
    async fn all_events_are_read_only_if_one_has_expired() {
        let objects = Objects::new(std::sync::Arc::new(crate::Memory::default()));
        let expired = GC_INTERVAL_EVENTS + 1;
        for index in 0..=2 * GC_INTERVAL_EVENTS {
            assert!(objects.old_events.lock().await.candidates.is_empty());

            let name = index.to_string();
            let time = if index == expired { "1970-01-01T00:00:00Z" } else { "9000-01-01T00:00:00Z" };
            let event = json!({"metadata": {"name": name, "namespace": "a"}, "lastTimestamp": time});
            objects.insert(&EVENTS.key("a", &name), event).await.expect("stored");
        }

        assert_eq!(objects.read(&EVENTS.key("a", &expired.to_string())).await, Ok(None));
        assert_eq!(objects.snapshot(&EVENTS.scope(None)).await.expect("readable").len(), 2 * GC_INTERVAL_EVENTS);
    }
}
