//! Deletes expired events, and the oldest ones when there are too many.

use std::sync::atomic::Ordering;

use jiff::{SignedDuration, Timestamp};

use crate::objects::Objects;
use crate::resources::EVENTS;
use crate::storage::{Key, Scan, StorageError, revision_of};

/// Time to live of an event, as upstream.
const EVENT_TTL: SignedDuration = SignedDuration::from_hours(1);
/// Maximum number of stored events. The oldest are deleted first.
const MAX_EVENTS: usize = 1000;
/// Number of new events between two garbage collections.
const GC_INTERVAL_EVENTS: usize = 100;

/// An event as it was when all events were last read.
pub(super) struct Candidate {
    last_seen: Timestamp,
    key: Key,
    revision: u64,
}

impl Objects {
    /// Deletes expired and surplus events once per [`GC_INTERVAL_EVENTS`] new ones.
    ///
    /// Reading all events costs much more than storing one. While the storage is full, their order is therefore
    /// determined once, and later collections continue with the next oldest.
    pub(crate) async fn collect_old_events(&self) -> Result<(), StorageError> {
        if !self.events.fetch_add(1, Ordering::Relaxed).is_multiple_of(GC_INTERVAL_EVENTS) {
            return Ok(());
        }
        let (storage, scope) = (self.storage(EVENTS.plural), EVENTS.scope(None));
        let mut candidates = self.old_events.lock().await;
        let all = storage.scan(&scope, None).await?;
        let mut surplus = all.len().saturating_sub(MAX_EVENTS - GC_INTERVAL_EVENTS);
        let limit = Timestamp::now().checked_sub(EVENT_TTL).unwrap_or(Timestamp::MIN);
        let mut unread = Some(all);
        if surplus == 0 {
            candidates.clear();
        }
        loop {
            if candidates.is_empty()
                && let Some(all) = unread.take()
            {
                *candidates = newest_first(all)?;
            }
            let Some(oldest) = candidates.pop_if(|oldest| surplus > 0 || oldest.last_seen < limit) else { break };
            match storage.delete(&oldest.key, oldest.revision).await {
                Ok(_) => surplus = surplus.saturating_sub(1),
                // The event has recurred, or has already been deleted.
                Err(StorageError::Conflict) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }
}

fn newest_first(events: Scan) -> Result<Vec<Candidate>, StorageError> {
    let mut candidates = Vec::with_capacity(events.len());
    for event in events {
        let event = event?;
        let text = |field: &str| event["metadata"][field].as_str().unwrap_or_default();
        let last_seen = event["lastTimestamp"].as_str().unwrap_or(text("creationTimestamp"));
        let (key, revision) = (EVENTS.key(text("namespace"), text("name")), revision_of(&event));
        candidates.push(Candidate { last_seen: last_seen.parse().unwrap_or(Timestamp::MIN), key, revision });
    }
    candidates.sort_by_key(|candidate| std::cmp::Reverse((candidate.last_seen, candidate.revision)));
    Ok(candidates)
}
