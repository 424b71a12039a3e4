//! Circuit breakers for the messages that keep failing.
//!
//! MQTT 3.1.1 has no negative acknowledgement, so the cause is unknown. A breaker parks messages that resemble the one
//! that failed, its *sample*, and tries one of them at a time, as a *probe*. Delivering the sample closes the breaker.

use std::collections::BTreeMap;
use std::time::Duration;

use mqtt_proto::TopicName;

use crate::message::{Message, fingerprint};
use crate::queue::Record;

const MAX_BREAKERS: usize = 1024;
const MAX_ACCEPTED_TOPICS: usize = 4096;
/// Number of breakers with the same first level from which they cover its new topics, which can contain unique IDs.
const WIDEN_AFTER: usize = 32;
/// Longest delay between two probes of a breaker, as a multiple of `MQTT_MAX_BACKOFF`.
const MAX_DELAY_FACTOR: u32 = 120;
const MAX_DELAY: Duration = Duration::from_secs(6 * 3600);

struct Breaker {
    topic: TopicName,
    /// Size of the sample, or 0 if the breaker holds no other message.
    size: usize,
    /// Sequence numbers of the parked messages that take turns as the probe. The smallest has its size.
    sample: u64,
    smallest: Option<(u64, usize)>,
    newest: Option<u64>,
    probes: usize,
    failed_at: Duration,
    delay: Duration,
}

#[derive(Default)]
pub(crate) struct Breakers {
    open: Vec<Breaker>,
    /// Size of the largest acknowledged message, by the fingerprint of its topic.
    accepted: BTreeMap<u64, u64>,
    accepted_at: Duration,
    min_delay: Duration,
    /// Earliest time of any probe, which limits the cost of many breakers.
    paused_until: Duration,
}

impl Breakers {
    pub(super) fn new(min_delay: Duration) -> Self {
        Self { min_delay, ..Self::default() }
    }

    /// Returns the distinct topics that have a breaker.
    pub(crate) fn topics(&self) -> impl Iterator<Item = &str> {
        let is_first = |at: &usize| self.open[..*at].iter().all(|earlier| earlier.topic != self.open[*at].topic);
        (0..self.open.len()).filter(is_first).map(|at| &*self.open[at].topic)
    }

    /// Returns whether the broker has accepted a message of about this size on this topic.
    pub(crate) fn is_proven(&self, message: &Message) -> bool {
        message.size() <= self.accepted_size(message) * 5 / 4
    }

    pub(crate) fn covers(&self, message: &Message) -> bool {
        self.covering(message).is_some()
    }

    /// Returns whether a parked record has to stay, in which case it may become a probe.
    pub(super) fn holds(&mut self, Record { sequence, message }: &Record) -> bool {
        if self.open.iter().any(|breaker| breaker.sample == *sequence) {
            return true;
        }
        let Some(index) = self.covering(message) else { return false };

        let breaker = &mut self.open[index];
        breaker.newest = Some(*sequence);
        if breaker.smallest.is_none_or(|(_, size)| message.size() < size) {
            breaker.smallest = Some((*sequence, message.size()));
        }
        true
    }

    /// Opens a breaker for a message that is parked under the sequence number `sample`.
    pub(super) fn trip(&mut self, message: &Message, sample: u64, now: Duration) {
        let mut size = message.size();
        if size <= self.accepted_size(message) {
            // One bad payload must not hold its topic, so the next message decides.
            self.accepted.remove(&fingerprint(message.topic.as_bytes()));
            size = 0;
        }
        if self.open.len() >= MAX_BREAKERS {
            self.open.remove(0);
        }

        let topic = message.topic.clone();
        let delay = self.min_delay;
        self.open.push(Breaker { topic, size, sample, smallest: None, newest: None, probes: 0, failed_at: now, delay });
    }

    /// Records an acknowledged message. Returns whether parked messages may no longer be covered.
    pub(super) fn accept(&mut self, message: &Message, now: Duration) -> bool {
        self.accepted_at = now;
        if message.size() <= self.accepted_size(message) {
            return false;
        }

        if self.accepted.len() >= MAX_ACCEPTED_TOPICS {
            self.accepted.pop_first();
        }
        self.accepted.insert(fingerprint(message.topic.as_bytes()), message.size() as u64);
        self.open.iter().any(|breaker| breaker.topic == message.topic)
    }

    /// Restarts the back-off of the probes, because the link or the broker has changed.
    pub(crate) fn reset_delays(&mut self) {
        self.open.iter_mut().for_each(|breaker| breaker.delay = breaker.delay.min(self.min_delay));
    }

    /// Returns the time of the next probe, the sample of its breaker, and the record to send.
    pub(super) fn next_probe(&self) -> Option<(Duration, u64, u64)> {
        let breaker = self.open.iter().min_by_key(|breaker| breaker.failed_at + breaker.delay)?;
        let other = [breaker.smallest.map(|(sequence, _)| sequence), None, breaker.newest][breaker.probes % 3];
        let due = self.paused_until.max(breaker.failed_at + breaker.delay);
        Some((due, breaker.sample, other.unwrap_or(breaker.sample)))
    }

    pub(super) fn probe_failed(&mut self, sample: u64, now: Duration) {
        let Some(breaker) = self.open.iter_mut().find(|breaker| breaker.sample == sample) else { return };

        // A probe can end the connection, which matters little unless other messages pass.
        let (pause, delay) = match self.accepted_at > breaker.failed_at {
            true => (2 * self.min_delay, 8 * breaker.delay),
            false => (self.min_delay, breaker.delay + breaker.delay / MAX_DELAY_FACTOR),
        };
        self.paused_until = now + pause;
        breaker.delay = delay.max(self.min_delay).min(self.min_delay * MAX_DELAY_FACTOR).min(MAX_DELAY);
        breaker.failed_at = now;
        breaker.probes += 1;
    }

    pub(super) fn probe_succeeded(&mut self, sample: u64, record: &Record) {
        self.reset_delays();
        self.open.retain(|breaker| breaker.sample != record.sequence);

        for breaker in self.open.iter_mut().filter(|each| each.sample == sample || each.topic == record.message.topic) {
            breaker.delay = Duration::ZERO;
            breaker.smallest = None;
            breaker.newest = None;
        }
    }

    /// Follows a parked record to its new sequence number.
    pub(super) fn moved(&mut self, from: u64, to: u64) {
        self.open.iter_mut().filter(|breaker| breaker.sample == from).for_each(|breaker| breaker.sample = to);
    }

    /// Forgets a record that is no longer parked.
    pub(super) fn forget(&mut self, sequence: u64) {
        self.open.retain_mut(|breaker| {
            breaker.newest.take_if(|newest| *newest == sequence);
            breaker.smallest.take_if(|(smallest, _)| *smallest == sequence);
            if breaker.sample == sequence {
                breaker.sample = breaker.newest.take().unwrap_or(sequence);
            }
            breaker.sample != sequence
        });
    }

    /// Returns the index of a breaker whose sample resembles a message more than the accepted ones of its topic do.
    fn covering(&self, message: &Message) -> Option<usize> {
        let accepted = self.accepted_size(message);
        let mut related = 0;
        self.open.iter().position(|breaker| {
            let is_similar = accepted < breaker.size && message.size() > accepted.midpoint(breaker.size);
            related += usize::from(is_similar && first_level(&breaker.topic) == first_level(&message.topic));
            is_similar && (breaker.topic == message.topic || (accepted == 0 && related >= WIDEN_AFTER))
        })
    }

    fn accepted_size(&self, message: &Message) -> usize {
        self.accepted.get(&fingerprint(message.topic.as_bytes())).map_or(0, |size| *size as usize)
    }
}

fn first_level(topic: &str) -> &str {
    topic.split_once('/').map_or("", |(first, _)| first)
}
