//! Aggregation and rate limiting of events (NODE-02), as in upstream's event correlator.
//!
//! Events that differ only in their messages are combined. Events are also rate-limited per object and type, to a
//! burst of 25 and then one every 5 minutes, so that one pod cannot displace the events of others.

use std::collections::HashMap;
use std::hash::Hasher as _;
use std::time::{Duration, Instant};

use fnv::FnvHasher;

/// Number of events that differ only in their messages at which aggregation starts. A gap longer than
/// [`AGGREGATION_INTERVAL`] resets the count.
const AGGREGATION_THRESHOLD: usize = 10;
const AGGREGATION_INTERVAL: Duration = Duration::from_mins(10);
/// Number of events per object that are accepted in a burst.
const BURST: u32 = 25;
/// Interval after which an object may emit one more event.
const REFILL: Duration = Duration::from_mins(5);
/// Capacity of each LRU cache: one for objects and one for groups of similar events. It fills 4,096 buckets.
const CACHE_CAPACITY: usize = 3584;

/// The reason of the events that guests raise. The node has limited them already, in a way that keeps lasting ones.
pub(crate) const GUEST_REASON: &str = "ContainerWarning";

/// The correlator's decision for an event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// Record it in the series of identical events.
    Own,
    /// Record it in the combined series of similar events.
    Combined,
    /// Drop it because of the rate limit.
    Dropped,
}

/// The event fields that the correlator compares.
#[derive(Clone, Copy, Debug)]
pub(crate) struct EventFields<'a> {
    /// Source component and identity of the involved object.
    pub(crate) object: &'a [&'a str],
    /// Type and reason.
    pub(crate) type_and_reason: [&'a str; 2],
    /// Message of the event.
    pub(crate) message: &'a str,
}

/// State for event aggregation and rate limiting.
#[derive(Debug, Default)]
pub(crate) struct Correlator {
    /// Message hashes per group of similar events. Zero marks an unused place.
    similar: LruCache<[u32; AGGREGATION_THRESHOLD - 1]>,
    /// Per object and type, the time at which its token bucket is full again.
    full_at: LruCache<Option<Instant>>,
}

impl Correlator {
    /// Registers an event and returns how to record it.
    pub(crate) fn correlate(&mut self, now: Instant, event: EventFields<'_>) -> Verdict {
        // The failures that lead to a revert would use up the limit before it.
        if [GUEST_REASON, husk_api::trial::REVERTED].contains(&event.type_and_reason[1]) {
            return Verdict::Own;
        }

        let group = hash(event.object.iter().chain(&event.type_and_reason).copied());
        let verdict = self.aggregate(now, group, hash([event.message]));
        let bucket = hash(event.object.iter().chain(&event.type_and_reason[..1]).copied());
        if self.try_acquire(now, bucket) { verdict } else { Verdict::Dropped }
    }

    fn aggregate(&mut self, now: Instant, group: u64, message: u64) -> Verdict {
        let (before, messages) = self.similar.touch(now, group);
        if now.saturating_duration_since(before) > AGGREGATION_INTERVAL {
            messages.fill(0);
        }
        let message = (message as u32).max(1);
        let Some(place) = messages.iter_mut().find(|known| [message, 0].contains(known)) else {
            return Verdict::Combined;
        };
        *place = message;
        Verdict::Own
    }

    fn try_acquire(&mut self, now: Instant, object: u64) -> bool {
        let (_, refilled) = self.full_at.touch(now, object);
        let then = refilled.unwrap_or(now).max(now) + REFILL;
        let is_allowed = then.saturating_duration_since(now) <= REFILL * BURST;
        if is_allowed {
            *refilled = Some(then);
        }
        is_allowed
    }
}

/// Hashes a sequence of strings deterministically (FNV-1a).
pub(crate) fn hash<'a>(parts: impl IntoIterator<Item = &'a str>) -> u64 {
    let mut hasher = FnvHasher::default();
    for part in parts {
        hasher.write(part.as_bytes());
        hasher.write_u8(0);
    }
    hasher.finish()
}

/// A cache that evicts the least recently used entries.
#[derive(Debug, Default)]
struct LruCache<T>(HashMap<u64, (Instant, T)>);

impl<T: Default> LruCache<T> {
    /// Returns the time of the previous access (`now` for a new key) and the entry.
    fn touch(&mut self, now: Instant, key: u64) -> (Instant, &mut T) {
        if self.0.len() >= CACHE_CAPACITY && !self.0.contains_key(&key) {
            // Finding the oldest visits every entry, so several are evicted at once. Removing them one by one would leave
            // tombstones, for which the table eventually doubles.
            let mut entries: Vec<_> = self.0.drain().collect();
            entries.select_nth_unstable_by_key(CACHE_CAPACITY / 16, |(_, (last_used, _))| *last_used);
            self.0.extend(entries.drain(CACHE_CAPACITY / 16..));
        }
        let (last_used, known) = self.0.entry(key).or_insert_with(|| (now, T::default()));
        (std::mem::replace(last_used, now), known)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn correlate(correlator: &mut Correlator, now: Instant, pod: &str, reason: &str, message: &str) -> Verdict {
        correlator
            .correlate(now, EventFields { object: &["kubelet", pod], type_and_reason: ["Warning", reason], message })
    }

    #[test]
    fn tenth_similar_event_is_combined_until_pause() {
        let (mut correlator, mut now) = (Correlator::default(), Instant::now());
        let mut emit = |correlator: &mut Correlator, after: Duration, reason: &str, message: &str| {
            now += after;
            correlate(correlator, now, "pod", reason, message)
        };
        for n in 0..9 {
            assert_eq!(emit(&mut correlator, REFILL, "Unhealthy", &n.to_string()), Verdict::Own, "{n}");
        }
        for n in 9..100 {
            assert_eq!(emit(&mut correlator, REFILL, "Unhealthy", &n.to_string()), Verdict::Combined, "{n}");
        }
        assert_eq!(
            emit(&mut correlator, REFILL, "Unhealthy", "0"),
            Verdict::Own,
            "a known message keeps its own series"
        );
        assert_eq!(emit(&mut correlator, REFILL, "BackOff", "x"), Verdict::Own, "a different reason is not combined");
        assert_eq!(emit(&mut correlator, AGGREGATION_INTERVAL + REFILL, "Unhealthy", "x"), Verdict::Own);
    }

    #[test]
    fn rate_limit_applies_per_object() {
        let (mut correlator, now) = (Correlator::default(), Instant::now());
        let count_accepted = |correlator: &mut Correlator, now, pod: &str, times: u32| {
            (0..times).filter(|_| correlate(correlator, now, pod, "Pulled", "x") != Verdict::Dropped).count()
        };
        assert_eq!(count_accepted(&mut correlator, now, "noisy", 1000), 25);
        assert_eq!(correlate(&mut correlator, now, "noisy", GUEST_REASON, "x"), Verdict::Own);
        assert_eq!(count_accepted(&mut correlator, now, "quiet", 1), 1);
        assert_eq!(count_accepted(&mut correlator, now + REFILL * 3, "noisy", 1000), 3);
        assert_eq!(count_accepted(&mut correlator, now + REFILL * 1000, "noisy", 1000), 25);
    }

    #[test]
    fn normal_events_leave_room_for_a_warning() {
        let (mut correlator, now) = (Correlator::default(), Instant::now());
        for _ in 0..2 * BURST {
            let type_and_reason = ["Normal", "SuccessfulCreate"];
            correlator.correlate(now, EventFields { object: &["kubelet", "job"], type_and_reason, message: "x" });
        }
        assert_eq!(correlate(&mut correlator, now, "job", "FailedCreate", "x"), Verdict::Own);
    }

    #[test]
    fn caches_are_bounded() {
        let (mut correlator, now) = (Correlator::default(), Instant::now());
        for n in 0..2 * CACHE_CAPACITY {
            let now = now + Duration::from_nanos(u64::try_from(n).expect("small"));
            assert_eq!(correlate(&mut correlator, now, &n.to_string(), "Pulled", "x"), Verdict::Own);
        }
        assert_eq!((correlator.similar.0.len(), correlator.full_at.0.len()), (CACHE_CAPACITY, CACHE_CAPACITY));
        assert!(correlator.similar.0.capacity() < 2 * CACHE_CAPACITY, "the table has grown");
    }
}
