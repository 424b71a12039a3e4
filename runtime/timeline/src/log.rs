//! A compact, optionally size-limited log of timestamped changes.

use std::mem::discriminant;
use std::time::Duration;

use husk_core::Instant;

use crate::USAGE;
use crate::change::Change;
use crate::runs::{Runs, truncate_to_micros};

/// Encoded changes in the order of recording. Times are in microseconds.
#[derive(Clone, Debug, Default)]
pub(crate) struct Log {
    bytes: Vec<u8>,
    /// Time of the last entry.
    last_micros: u64,
    /// Maximum size in bytes.
    limit: Option<usize>,
    /// Time before which entries may have been discarded.
    complete_since: Option<Instant>,
    /// Set if the log continues one that an earlier run of the agent saved.
    runs: Option<Box<Runs>>,
}

impl Log {
    /// Creates a log. When it exceeds `limit`, it discards its older half, except for entries that are still in effect.
    pub(crate) fn bounded(limit: Option<usize>) -> Self {
        Self { limit, ..Self::default() }
    }

    /// Fills an empty log with saved changes.
    pub(crate) fn load(&mut self, changes: &[(Instant, Change)], complete_since: Option<Instant>, runs: Runs) {
        self.complete_since = complete_since;
        changes.iter().for_each(|(at, change)| self.push(*at, change));
        self.runs = Some(Box::new(runs));
    }

    /// Returns the relation between the log's times and those of the clocks.
    pub(crate) fn runs(&self) -> Runs {
        self.runs.as_deref().cloned().unwrap_or_default()
    }

    /// Returns the relation between the times for modification, or `None` unless the log continues a saved one.
    pub(crate) fn runs_mut(&mut self) -> Option<&mut Runs> {
        self.runs.as_deref_mut()
    }

    /// Converts node time to the time of the log.
    pub(crate) fn time_of(&self, at: Instant) -> Instant {
        truncate_to_micros(self.runs.as_ref().map_or(at, |runs| at + runs.offset))
    }

    /// Appends a change that occurred at the given node time.
    pub(crate) fn push(&mut self, at: Instant, change: &Change) {
        self.write(micros(self.time_of(at)), change);
        if self.limit.is_some_and(|limit| self.bytes.len() > limit) {
            self.compact();
        }
    }

    /// Returns the time before which the log may be incomplete.
    pub(crate) const fn complete_since(&self) -> Option<Instant> {
        self.complete_since
    }

    pub(crate) fn set_complete_since(&mut self, at: Instant) {
        self.complete_since = self.complete_since.max(Some(self.time_of(at)));
    }

    /// Returns the allocated size in bytes.
    pub(crate) fn size(&self) -> usize {
        self.bytes.capacity()
    }

    /// Decodes all changes.
    pub(crate) fn changes(&self) -> Vec<(Instant, Change)> {
        self.decode_with_sizes().map(|(at, change, _)| (at, change)).collect()
    }

    /// Releases spare capacity.
    pub(crate) fn shrink(&mut self) {
        self.bytes.shrink_to_fit();
    }

    fn write(&mut self, at: u64, change: &Change) {
        // The delta is signed, because entries may be recorded out of order.
        let delta_micros = at.cast_signed().wrapping_sub(self.last_micros.cast_signed());
        let length = self.bytes.len();
        let spare_capacity = self.bytes.capacity() - length;
        let entry = postcard::to_allocvec(&(delta_micros, change)).unwrap_or_default();
        if spare_capacity < entry.len() {
            // Avoid doubling, which would waste up to half of the buffer in each of a thousand pods.
            self.bytes.reserve_exact(entry.len().max(64));
        }
        self.bytes.extend_from_slice(&entry);
        self.last_micros = at;
    }

    /// Decodes the changes together with their encoded sizes.
    fn decode_with_sizes(&self) -> impl Iterator<Item = (Instant, Change, usize)> {
        let (mut rest, mut time) = (self.bytes.as_slice(), 0_i64);
        std::iter::from_fn(move || {
            // Decoding fails only at the end, because `write` produced these bytes.
            let ((delta_micros, change), after) = postcard::take_from_bytes::<(i64, Change)>(rest).ok()?;
            let size = rest.len() - after.len();
            rest = after;
            time = time.wrapping_add(delta_micros);
            let at = Instant::ZERO + Duration::from_micros(time.cast_unsigned());
            Some((at, change, size))
        })
    }

    /// Compacts the log. Keeps the newest entries up to half of the limit, and older ones that are still in effect up
    /// to an eighth.
    fn compact(&mut self) {
        let Some(limit) = self.limit else { return };
        let all: Vec<_> = self.decode_with_sizes().collect();
        let mut size = 0;
        let newer = all.iter().rev().take_while(|(.., bytes)| {
            size += bytes;
            size <= limit / 2
        });
        let (older, newer) = all.split_at(all.len() - newer.count());
        let mut kept = Vec::new();
        let mut size = 0;
        for (n, (at, change, bytes)) in older.iter().enumerate().rev() {
            let is_superseded = older[n + 1..].iter().any(|(_, later, _)| replaces(later, change));
            if is_persistent(change) && !is_superseded && size + bytes <= limit / 8 {
                size += bytes;
                kept.push((*at, change));
            } else {
                self.complete_since = self.complete_since.max(Some(*at));
            }
        }
        let mut log = Self { bytes: Vec::new(), last_micros: 0, runs: self.runs.take(), ..*self };
        let newer = newer.iter().map(|(at, change, _)| (*at, change));
        kept.into_iter().rev().chain(newer).for_each(|(at, change)| log.write(micros(at), change));
        *self = log;
    }
}

/// Returns whether a change stays in effect until it is superseded.
fn is_persistent(change: &Change) -> bool {
    matches!(change, Change::Phase(_) | Change::State { .. } | Change::Condition { .. } | Change::Deleted)
        || matches!(change, Change::Event { reason, .. } if reason == USAGE)
}

/// Returns whether `later` supersedes `change`.
fn replaces(later: &Change, change: &Change) -> bool {
    match (later, change) {
        (Change::State { lane: later, .. }, Change::State { lane, .. }) => later == lane,
        (Change::Condition { kind: later, .. }, Change::Condition { kind, .. }) => later == kind,
        (Change::Event { container: later, reason, .. }, Change::Event { container, .. }) => {
            reason == USAGE && later == container
        }
        _ => discriminant(later) == discriminant(change),
    }
}

fn micros(at: Instant) -> u64 {
    at.as_nanos() / 1_000
}

#[cfg(test)]
mod tests {
    use husk_core::status::Phase;

    use super::*;
    use crate::change::LaneState;

    fn event(n: u64) -> Change {
        let message = format!("event {n}");
        Change::Event { container: None, warning: false, reason: "Pulled".into(), message, count: 1 }
    }

    #[test]
    fn changes_round_trip() {
        let mut log = Log::default();
        let changes = [
            (5, Change::Phase(Phase::Pending)),
            (7, Change::State { lane: 0, state: LaneState::Waiting("PodInitializing".into()) }),
            (7, Change::State { lane: 1, state: LaneState::Failed(-1, "Strange".into()) }),
            // Recorded out of order.
            (6, Change::Exit { lane: 1, code: 137, reason: "OOMKilled".into() }),
            (9, Change::Deleted),
        ]
        .map(|(second, change)| (Instant::from_secs(second), change));
        changes.iter().for_each(|(at, change)| log.push(*at, change));
        assert_eq!(log.changes(), changes);
        assert_eq!(log.complete_since(), None);
    }

    #[test]
    fn compaction_keeps_the_last_usage_of_each_container() {
        let usage = |container: &str, message: &str| Change::Event {
            container: Some(container.into()),
            warning: false,
            reason: USAGE.into(),
            message: message.into(),
            count: 1,
        };
        let mut log = Log::bounded(Some(1000));
        for change in [usage("setup", "first"), usage("app", "first"), usage("app", "second")] {
            log.push(Instant::from_secs(1), &change);
        }
        (10..1000).for_each(|n| log.push(Instant::from_secs(n), &event(n)));

        let kept: Vec<_> = log.changes().into_iter().map(|(_, change)| change).filter(is_persistent).collect();
        assert_eq!(kept, [usage("setup", "first"), usage("app", "second")]);
    }

    #[test]
    fn compaction_keeps_newer_half_and_current_state() {
        let mut log = Log::bounded(Some(1000));
        log.push(Instant::from_secs(1), &Change::Phase(Phase::Pending));
        log.push(Instant::from_secs(2), &Change::Phase(Phase::Running));
        log.push(Instant::from_secs(3), &Change::State { lane: 0, state: LaneState::Ready });
        for n in 10..10_000 {
            log.push(Instant::from_secs(n), &event(n));
            assert!(log.size() <= 1064);
        }
        let changes = log.changes();
        assert_eq!(changes[0], (Instant::from_secs(2), Change::Phase(Phase::Running)));
        assert_eq!(changes[1].1, Change::State { lane: 0, state: LaneState::Ready });
        assert_eq!(changes.last(), Some(&(Instant::from_secs(9999), event(9999))));
        let first = changes[2].0;
        assert_eq!(log.complete_since(), Some(Instant::from_secs(first.since_epoch().as_secs() - 1)));
    }
}
