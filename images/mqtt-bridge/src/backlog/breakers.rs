//! Circuit breakers for the messages that keep failing.
//!
//! MQTT 3.1.1 has no negative acknowledgement, so a denied topic, a size limit and a link that is too short-lived for a
//! message cannot be told apart. Each opens a breaker, which parks similar messages without an attempt. Rare probes send
//! the message that failed, the *sample*, or another parked one, a *control*. Delivering the sample closes the breaker.

use std::collections::BTreeMap;
use std::time::Duration;

use guest_support::node;
use husk_guest::info;
use mqtt_proto::TopicName;

use crate::message::{Message, fingerprint};
use crate::queue::Record;

const MAX_BREAKERS: usize = 1024;
const MAX_ACCEPTED_TOPICS: usize = 4096;
/// Number of breakers with the same first level at which the next one covers that level. Topics can contain unique IDs.
const WIDEN_AFTER: usize = 32;
/// Number of failed probes that rule out the link as the cause, if it carries other messages of that size.
const CONCLUSIVE_PROBES: u32 = 8;
/// Longest delay between two probes of a breaker, as a multiple of `MQTT_MAX_BACKOFF`.
const MAX_DELAY_FACTOR: u32 = 120;
const MAX_DELAY: Duration = Duration::from_secs(6 * 3600);

#[derive(Clone, Copy, PartialEq, Eq)]
enum Scope {
    Sample,
    Topic,
    FirstLevel,
}

struct Breaker {
    topic: TopicName,
    size: usize,
    scope: Scope,
    /// Sequence numbers of parked messages: the sample, a recent control, and the smallest control with its size.
    sample: u64,
    recent: Option<u64>,
    smallest: Option<(u64, usize)>,
    opened_at: Duration,
    /// Time of the last failure, or `None` if a probe is due at once.
    failed_at: Option<Duration>,
    /// Number of failed probes since the link last failed.
    failures: u32,
    probes: u32,
}

impl Breaker {
    /// Returns whether a message resembles the sample more than the largest one that was accepted on its topic.
    fn covers(&self, message: &Message, accepted: usize) -> bool {
        let is_in_scope = match self.scope {
            Scope::Sample => false,
            Scope::Topic => self.topic == message.topic,
            Scope::FirstLevel => accepted == 0 && first_level(&self.topic) == first_level(&message.topic),
        };
        is_in_scope && accepted < self.size && message.size() > accepted.midpoint(self.size)
    }

    fn next_probe(&self) -> u64 {
        let control = match self.probes % 4 {
            _ if self.failed_at.is_none() => None,
            0 | 2 => self.smallest.map(|(sequence, _)| sequence),
            3 => self.recent,
            _ => None,
        };
        control.unwrap_or(self.sample)
    }

    fn report(&self) {
        node::warn(&format!(
            "parked messages on {:.200}: one of {} bytes is not acknowledged; they are kept and retried; \
             check the link, and the broker's limits and access rules",
            &*self.topic, self.size
        ));
    }
}

pub(crate) struct Breakers {
    open: Vec<Breaker>,
    /// Size of the largest acknowledged message, by the fingerprint of its topic.
    accepted: BTreeMap<u64, u64>,
    /// The value of `MQTT_MAX_BACKOFF`, from which all delays derive.
    unit: Duration,
    /// Earliest time of any probe, which limits the cost of many breakers.
    paused_until: Duration,
    rng: fastrand::Rng,
}

impl Breakers {
    pub(super) fn new(unit: Duration, seed: u64) -> Self {
        let rng = fastrand::Rng::with_seed(seed);
        Self { open: Vec::new(), accepted: BTreeMap::new(), unit, paused_until: Duration::ZERO, rng }
    }

    pub(crate) fn topic_count(&self) -> usize {
        let is_first =
            |index: &usize| self.open[..*index].iter().all(|earlier| earlier.topic != self.open[*index].topic);
        (0..self.open.len()).filter(is_first).count()
    }

    /// Returns whether there is a topic on which the broker is known to accept messages.
    pub(crate) fn accepts_any(&self) -> bool {
        !self.accepted.is_empty()
    }

    /// Returns whether the broker has accepted a message of about this size on this topic.
    pub(crate) fn is_proven(&self, message: &Message) -> bool {
        message.size() <= self.accepted_size(message) * 5 / 4
    }

    pub(crate) fn covers(&self, message: &Message) -> bool {
        let accepted = self.accepted_size(message);
        self.open.iter().any(|breaker| breaker.covers(message, accepted))
    }

    /// Returns whether a parked record has to stay, in which case it may become a control.
    pub(super) fn holds(&mut self, Record { sequence, message }: &Record) -> bool {
        if self.open.iter().any(|breaker| breaker.sample == *sequence) {
            return true;
        }

        let accepted = self.accepted_size(message);
        let Some(breaker) = self.open.iter_mut().find(|breaker| breaker.covers(message, accepted)) else {
            return false;
        };
        // A random choice cannot fall into step with a periodic publisher.
        if breaker.recent.is_none() || self.rng.u8(..16) == 0 {
            breaker.recent = Some(*sequence);
        }
        if breaker.smallest.is_none_or(|(_, size)| message.size() <= size) {
            breaker.smallest = Some((*sequence, message.size()));
        }
        true
    }

    /// Opens a breaker for a message that is parked under the sequence number `sample`.
    pub(super) fn trip(&mut self, message: &Message, sample: u64, now: Duration) {
        let accepted = self.accepted_size(message);
        let related = self.open.iter().filter(|breaker| {
            breaker.scope != Scope::Sample && first_level(&breaker.topic) == first_level(&message.topic)
        });
        let scope = if message.size() <= accepted {
            // Either the content is the cause, or the topic is no longer allowed. The next message decides.
            self.accepted.remove(&fingerprint(message.topic.as_bytes()));
            Scope::Sample
        } else if accepted == 0 && related.count() >= WIDEN_AFTER {
            Scope::FirstLevel
        } else {
            Scope::Topic
        };

        if self.open.len() >= MAX_BREAKERS {
            self.open.remove(0);
        }
        let breaker = Breaker {
            topic: message.topic.clone(),
            size: message.size(),
            scope,
            sample,
            recent: None,
            smallest: None,
            opened_at: now,
            failed_at: Some(now),
            failures: 0,
            probes: 0,
        };
        breaker.report();
        self.open.push(breaker);
    }

    /// Records an acknowledged message. Returns whether parked messages may no longer be covered.
    pub(super) fn accept(&mut self, message: &Message) -> bool {
        let accepted = self.accepted_size(message);
        if message.size() <= accepted {
            return false;
        }

        if accepted == 0 && self.accepted.len() >= MAX_ACCEPTED_TOPICS {
            self.accepted.pop_first();
        }
        self.accepted.insert(fingerprint(message.topic.as_bytes()), message.size() as u64);

        let mut is_affected = false;
        for breaker in self.open.iter_mut().filter(|breaker| breaker.topic == message.topic) {
            breaker.smallest = None;
            is_affected = true;
        }
        is_affected
    }

    /// Restarts the back-off of the probes, because the link may have been the cause of their failures.
    pub(crate) fn link_failed(&mut self) {
        let largest = self.accepted.values().max().map_or(0, |size| *size as usize);
        let doubtful =
            self.open.iter_mut().filter(|breaker| breaker.size > largest * 5 / 4 || breaker.probes < CONCLUSIVE_PROBES);
        doubtful.for_each(|breaker| breaker.failures = 0);
    }

    pub(super) fn next_timer(&self) -> Duration {
        self.open.iter().map(|breaker| self.due_at(breaker)).min().unwrap_or(Duration::MAX).max(self.paused_until)
    }

    /// Returns the sample of a breaker whose probe is due, and the record to send.
    pub(super) fn due_probe(&self, now: Duration) -> Option<(u64, u64)> {
        let due = self.open.iter().filter(|breaker| self.due_at(breaker).max(self.paused_until) <= now);
        let breaker = due.min_by_key(|breaker| (breaker.failed_at.map(|_| breaker.probes > 0), breaker.failed_at))?;
        Some((breaker.sample, breaker.next_probe()))
    }

    pub(super) fn probe_failed(&mut self, sample: u64, now: Duration) {
        self.paused_until = now + self.unit * if self.accepts_any() { 2 } else { 1 };

        if let Some(breaker) = self.open.iter_mut().find(|breaker| breaker.sample == sample) {
            // If a control has just succeeded, the next one may do so too.
            breaker.probes = if breaker.failed_at.replace(now).is_some() { breaker.probes + 1 } else { 0 };
            breaker.failures += 1;
            breaker.report();
        }
    }

    pub(super) fn probe_succeeded(&mut self, sample: u64, record: &Record) {
        if record.sequence == sample {
            info!("the broker accepts the parked messages on {}", record.message.topic);
            self.open.retain(|breaker| breaker.sample != sample);
        }

        // The breakers often have a common cause. If not, the first failure pauses the probes again.
        for breaker in &mut self.open {
            breaker.failures = 0;
            if breaker.sample == sample || breaker.topic == record.message.topic {
                breaker.failed_at = None;
                breaker.recent = None;
                breaker.smallest = None;
            }
        }
    }

    /// Follows a parked record to its new sequence number.
    pub(super) fn moved(&mut self, from: u64, to: u64) {
        self.open.iter_mut().filter(|breaker| breaker.sample == from).for_each(|breaker| breaker.sample = to);
    }

    /// Forgets a record that is no longer parked. Returns whether that closes a breaker.
    pub(super) fn forget(&mut self, sequence: u64) -> bool {
        let before = self.open.len();
        self.open.retain_mut(|breaker| {
            breaker.recent.take_if(|recent| *recent == sequence);
            breaker.smallest.take_if(|(smallest, _)| *smallest == sequence);
            if breaker.sample == sequence {
                breaker.sample = breaker.recent.take().unwrap_or(sequence);
            }
            breaker.sample != sequence
        });
        self.open.len() < before
    }

    fn due_at(&self, breaker: &Breaker) -> Duration {
        let Some(failed_at) = breaker.failed_at else { return Duration::ZERO };
        let delay = if self.accepts_any() {
            self.unit * (2 << (2 * breaker.failures.min(3)))
        } else {
            // A broker that accepts nothing has an outage, and probes disturb no other topic.
            self.unit.max((failed_at - breaker.opened_at) / MAX_DELAY_FACTOR)
        };
        failed_at + delay.min(self.unit * MAX_DELAY_FACTOR).min(MAX_DELAY)
    }

    fn accepted_size(&self, message: &Message) -> usize {
        self.accepted.get(&fingerprint(message.topic.as_bytes())).map_or(0, |size| *size as usize)
    }
}

fn first_level(topic: &str) -> &str {
    topic.split_once('/').map_or("", |(first, _)| first)
}
