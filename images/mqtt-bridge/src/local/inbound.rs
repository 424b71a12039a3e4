//! Passes the broker's messages to local subscribers, and mirrors its retained ones.
//!
//! MQTT 3.1.1 clears the retain flag of a live message, so only a new subscription, a *refresh*, shows whether the broker
//! has retained it. A refresh repeats old messages. A logical clock orders subscriptions and live messages, so that a
//! repetition reaches only the subscriptions that have missed it.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use mqtt_proto::{Pid, TopicName};

use super::session::{Delivery, EVERYONE, MAX_BACKLOG, Tick};
use super::store::Urgency;
use super::{STARTUP_GRACE, Server};
use crate::message::{Message, fingerprint};

const MAX_RECENT: usize = 1024;
const MAX_KNOWN: usize = 8192;
/// Limits of the interval between the refreshes that live messages cause. It doubles while they find no change.
const MIN_INTERVAL: Duration = Duration::from_secs(1);
const MAX_INTERVAL: Duration = Duration::from_secs(3600);
/// The maximum of that interval for a topic that is new or has a retained message.
const MAX_SETTING_INTERVAL: Duration = Duration::from_secs(30);

/// A live message, by its fingerprints.
struct Recent {
    topic: u64,
    message: u64,
    pid: Option<Pid>,
    tick: Tick,
}

#[derive(Default)]
pub(super) struct Mirror {
    /// The fingerprints of the broker's retained messages with their last arrival, by the fingerprint of its topic.
    pub(super) known: BTreeMap<u64, (u64, Tick)>,
    /// Retained messages that a live one may have replaced. Subscriptions since that tick wait for the refresh.
    pub(super) doubtful: BTreeMap<TopicName, Tick>,
    recent: VecDeque<Recent>,
    pub(super) due: Option<Duration>,
    interval: Duration,
    started_at: Duration,
    /// The starts of the current refresh, the previous one and the last finished one.
    started: Tick,
    previous: Tick,
    finished: Tick,
}

impl Server {
    /// Passes on a message without the retain flag. `dup` is the flag of its packet.
    pub(crate) fn deliver_live(&mut self, delivery: Delivery, pid: Option<Pid>, dup: bool, now: Duration) {
        let message = &delivery.message;
        let id = message.fingerprint();
        if dup && let Some(first) = self.mirror.recent.iter().find(|recent| recent.message == id && recent.pid == pid) {
            // The acknowledgement was lost. Later subscribers must not get the old command.
            let audience = 0..first.tick;
            match self.unclaimed.iter_mut().find(|waiting| waiting.message == *message) {
                Some(waiting) => waiting.guard = delivery.guard,
                None => self.route(delivery, &audience),
            }
            return;
        }

        let topic = fingerprint(message.topic.as_bytes());
        let is_retained = self.retained.get(&message.topic).is_some();
        let is_setting = is_retained || self.mirror.recent.iter().all(|recent| recent.topic != topic);
        let interval = self.mirror.interval.min(if is_setting { MAX_SETTING_INTERVAL } else { MAX_INTERVAL });
        self.mirror.due = Some(self.refresh_due().min(self.mirror.started_at + interval));

        if is_retained {
            self.mirror.doubtful.insert(message.topic.clone(), 0);
        }
        self.record_live(message, pid);

        if self.has_subscriber(&message.topic) {
            self.route(delivery, &EVERYONE);
        } else if now < STARTUP_GRACE && self.unclaimed_bytes < MAX_BACKLOG {
            self.unclaimed_bytes += message.footprint();
            self.unclaimed.push(delivery);
        } else if !is_retained {
            self.counters.no_subscriber += 1;
        }
    }

    /// Records that the current subscribers have received a message that the broker may have retained.
    pub(crate) fn record_live(&mut self, message: &Message, pid: Option<Pid>) {
        let tick = self.tick();
        if let Some(since) = self.mirror.doubtful.get_mut(&message.topic) {
            *since = tick;
        }

        let topic = fingerprint(message.topic.as_bytes());
        self.mirror.recent.truncate(MAX_RECENT - 1);
        self.mirror.recent.push_front(Recent { topic, message: message.fingerprint(), pid, tick });
    }

    /// Stores a message with the retain flag, and passes it to the subscribers for which it is new.
    pub(crate) fn deliver_retained(&mut self, delivery: Delivery, remote_topic: &str) {
        let message = &delivery.message;
        let source = fingerprint(remote_topic.as_bytes());
        let id = message.fingerprint();
        let tick = self.tick();

        let is_known = match self.mirror.known.get(&source) {
            Some((known, _)) => *known == id,
            None => self.mirror.known.len() >= MAX_KNOWN,
        };
        if self.mirror.known.len() < MAX_KNOWN || self.mirror.known.contains_key(&source) {
            self.mirror.known.insert(source, (id, tick));
        }

        let waiting = self.mirror.doubtful.remove(&message.topic);
        let since = match self.retained.get(&message.topic) {
            Some(stored) if is_known || stored.message == *message => waiting.unwrap_or(tick),
            // There was no room for it, so each new subscription gets it from its own refresh.
            None if is_known => self.mirror.previous,
            _ => self.last_live(message).unwrap_or(0),
        };

        if !is_known {
            self.mirror.interval = MIN_INTERVAL;
            self.retained.set(&delivery, Some(source), &mut self.counters.retained_full);
            self.store.changed(Urgency::Prompt);
        }
        self.route(delivery, &(since..Tick::MAX));
    }

    /// Returns the time at which the bridge should subscribe again.
    pub(crate) fn refresh_due(&self) -> Duration {
        self.mirror.due.unwrap_or(Duration::MAX)
    }

    pub(crate) fn refresh_started(&mut self, now: Duration) {
        self.mirror.previous = self.mirror.started;
        self.mirror.started = self.tick();
        self.mirror.started_at = now;
        self.mirror.due = None;
        self.mirror.interval = (2 * self.mirror.interval).clamp(MIN_INTERVAL, MAX_INTERVAL);
    }

    /// Removes the retained messages that the broker no longer has.
    pub(crate) fn refresh_finished(&mut self) {
        let started = self.mirror.started;
        self.mirror.finished = started;

        let before = self.mirror.known.len();
        self.mirror.known.retain(|_, (_, arrived)| *arrived > started);
        if self.mirror.known.len() < before {
            self.retained.keep_sources(|source| self.mirror.known.contains_key(&source));
            self.store.changed(Urgency::Prompt);
        }
        self.resolve_doubts(started);
    }

    /// Serves the stored messages, because the broker cannot confirm them.
    pub(crate) fn refresh_failed(&mut self) {
        self.resolve_doubts(Tick::MAX);
    }

    fn resolve_doubts(&mut self, before: Tick) {
        for (topic, since) in std::mem::take(&mut self.mirror.doubtful) {
            if since >= before {
                self.mirror.doubtful.insert(topic, since);
            } else if let Some(stored) = self.retained.get(&topic) {
                self.route(stored.clone(), &(since..Tick::MAX));
            }
        }
    }

    /// Returns the tick of the topic's latest live message, if a retained message has also arrived live.
    fn last_live(&self, message: &Message) -> Option<Tick> {
        let topic = fingerprint(message.topic.as_bytes());
        let id = message.fingerprint();
        let mut unconfirmed = self.mirror.recent.iter().take_while(|recent| recent.tick > self.mirror.finished);

        let may_be_forgotten = unconfirmed.clone().count() == MAX_RECENT;
        let was_live = may_be_forgotten || unconfirmed.clone().any(|recent| recent.message == id);
        unconfirmed.find(|recent| was_live && recent.topic == topic).map(|recent| recent.tick)
    }
}
