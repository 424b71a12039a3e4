//! Aggregation and rate limiting of events (NODE-02), as in upstream's event correlator.
//!
//! Events that differ only in their messages are combined. Events are also rate-limited per object, to a burst of 25
//! and then one every 5 minutes, so that one pod cannot displace the events of others.

use std::collections::HashMap;
use std::hash::Hasher as _;
use std::time::{Duration, Instant};

use fnv::FnvHasher;

/// Number of events that differ only in their messages at which aggregation starts. A gap longer than [`PAUSE`] resets
/// the count.
const SIMILAR: usize = 10;
const PAUSE: Duration = Duration::from_mins(10);
/// Number of events per object that are accepted in a burst.
const BURST: u32 = 25;
/// Interval after which an object may emit one more event.
const REFILL: Duration = Duration::from_mins(5);
/// Capacity of each LRU cache: one for objects and one for groups of similar events.
const MOST_REMEMBERED: usize = 4096;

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
pub(crate) struct Compared<'a> {
    /// Source component and identity of the involved object.
    pub(crate) object: &'a [&'a str],
    /// Type and reason.
    pub(crate) what: [&'a str; 2],
    /// Message of the event.
    pub(crate) message: &'a str,
}

/// State for event aggregation and rate limiting.
#[derive(Debug, Default)]
pub(crate) struct Correlator {
    /// Message hashes per group of similar events.
    similar: Latest<Vec<u64>>,
    /// Per object, the time at which its token bucket is full again.
    refilled: Latest<Option<Instant>>,
}

impl Correlator {
    /// Registers an event and returns how to record it.
    pub(crate) fn take(&mut self, now: Instant, event: Compared<'_>) -> Verdict {
        let group = hash(event.object.iter().chain(&event.what).copied());
        let verdict = self.compare(now, group, hash([event.message]));
        if self.may_say(now, hash(event.object.iter().copied())) { verdict } else { Verdict::Dropped }
    }

    fn compare(&mut self, now: Instant, group: u64, message: u64) -> Verdict {
        let (before, messages) = self.similar.of(now, group);
        if now.saturating_duration_since(before) > PAUSE {
            messages.clear();
        }
        if messages.contains(&message) {
            return Verdict::Own;
        }
        if messages.len() + 1 == SIMILAR {
            return Verdict::Combined;
        }
        messages.push(message);
        Verdict::Own
    }

    fn may_say(&mut self, now: Instant, object: u64) -> bool {
        let (_, refilled) = self.refilled.of(now, object);
        let then = refilled.unwrap_or(now).max(now) + REFILL;
        let may = then.saturating_duration_since(now) <= REFILL * BURST;
        if may {
            *refilled = Some(then);
        }
        may
    }
}

/// Hashes a sequence of strings deterministically (FNV-1a).
pub(crate) fn hash<'a>(words: impl IntoIterator<Item = &'a str>) -> u64 {
    let mut hasher = FnvHasher::default();
    for word in words {
        hasher.write(word.as_bytes());
        hasher.write_u8(0);
    }
    hasher.finish()
}

/// A cache that evicts the least recently used entry.
#[derive(Debug, Default)]
struct Latest<T>(HashMap<u64, (Instant, T)>);

impl<T: Default> Latest<T> {
    /// Returns the time of the previous access (`now` for a new key) and the entry.
    fn of(&mut self, now: Instant, key: u64) -> (Instant, &mut T) {
        if self.0.len() >= MOST_REMEMBERED
            && !self.0.contains_key(&key)
            && let Some(oldest) = self.0.iter().min_by_key(|(_, (asked, _))| *asked).map(|(key, _)| *key)
        {
            self.0.remove(&oldest);
        }
        let (asked, known) = self.0.entry(key).or_insert_with(|| (now, T::default()));
        (std::mem::replace(asked, now), known)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn take(correlator: &mut Correlator, now: Instant, pod: &str, reason: &str, message: &str) -> Verdict {
        correlator.take(now, Compared { object: &["kubelet", pod], what: ["Warning", reason], message })
    }

    #[test]
    fn tenth_similar_event_is_combined_until_pause() {
        let (mut correlator, mut now) = (Correlator::default(), Instant::now());
        let mut say = |correlator: &mut Correlator, after: Duration, reason: &str, message: &str| {
            now += after;
            take(correlator, now, "pod", reason, message)
        };
        for n in 0..9 {
            assert_eq!(say(&mut correlator, REFILL, "Unhealthy", &n.to_string()), Verdict::Own, "{n}");
        }
        for n in 9..100 {
            assert_eq!(say(&mut correlator, REFILL, "Unhealthy", &n.to_string()), Verdict::Combined, "{n}");
        }
        assert_eq!(
            say(&mut correlator, REFILL, "Unhealthy", "0"),
            Verdict::Own,
            "a known message keeps its own series"
        );
        assert_eq!(say(&mut correlator, REFILL, "BackOff", "x"), Verdict::Own, "a different reason is not combined");
        assert_eq!(say(&mut correlator, PAUSE + REFILL, "Unhealthy", "x"), Verdict::Own);
    }

    #[test]
    fn rate_limit_applies_per_object() {
        let (mut correlator, now) = (Correlator::default(), Instant::now());
        let said = |correlator: &mut Correlator, now, pod: &str, times: u32| {
            (0..times).filter(|_| take(correlator, now, pod, "Pulled", "x") != Verdict::Dropped).count()
        };
        assert_eq!(said(&mut correlator, now, "noisy", 1000), 25);
        assert_eq!(said(&mut correlator, now, "quiet", 1), 1);
        assert_eq!(said(&mut correlator, now + REFILL * 3, "noisy", 1000), 3);
        assert_eq!(said(&mut correlator, now + REFILL * 1000, "noisy", 1000), 25);
    }

    #[test]
    fn caches_are_bounded() {
        let (mut correlator, now) = (Correlator::default(), Instant::now());
        for n in 0..2 * MOST_REMEMBERED {
            let now = now + Duration::from_nanos(u64::try_from(n).expect("small"));
            assert_eq!(take(&mut correlator, now, &n.to_string(), "Pulled", "x"), Verdict::Own);
        }
        assert_eq!((correlator.similar.0.len(), correlator.refilled.0.len()), (MOST_REMEMBERED, MOST_REMEMBERED));
    }
}
