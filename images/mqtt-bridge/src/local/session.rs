//! The subscriptions of a local client, and the messages on their way to it.

use std::collections::{BTreeSet, VecDeque};
use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

use mqtt_proto::v3::{Publish, SubscribeReturnCode};
use mqtt_proto::{Pid, QoS, QosPid, TopicFilter};

use crate::message::{Message, is_supported_filter, matches};
use crate::wire::Wire;

/// Memory for the messages of one session, above which further ones are dropped.
pub(super) const MAX_BACKLOG: usize = 512 << 10;
const MAX_IN_FLIGHT: usize = 32;
const MAX_FILTERS: usize = 256;
const MAX_FILTER_BYTES: usize = 32 << 10;

/// Delays the acknowledgement of a message to the broker until all clones are dropped.
pub(crate) type AckGuard = Rc<()>;

/// A logical time, which orders subscriptions and messages from the broker.
pub(super) type Tick = u64;
/// The subscriptions that get a message, by the time at which they were made.
pub(super) type Audience = Range<Tick>;
pub(super) const EVERYONE: Audience = 0..Tick::MAX;

struct Subscription {
    filter: TopicFilter,
    qos: QoS,
    /// Times of the first and the latest SUBSCRIBE with this filter.
    since: [Tick; 2],
}

/// A message for local subscribers.
#[derive(Clone)]
pub(crate) struct Delivery {
    pub(crate) message: Message,
    pub(crate) qos: QoS,
    pub(crate) guard: Option<AckGuard>,
    /// Whether the message belongs on the claim, because its subscriber has been absent.
    pub(crate) is_stored: bool,
}

impl Delivery {
    pub(crate) fn new(message: Message, qos: QoS) -> Self {
        Self { message, qos, guard: None, is_stored: false }
    }
}

#[derive(Default)]
pub(super) struct Session {
    pub(super) client_id: String,
    /// The verified user name, which is empty for an anonymous client.
    pub(super) user: String,
    /// Whether the session outlives its connection.
    pub(super) is_persistent: bool,
    /// Identifiers of the accepted QoS 2 messages for which the client has not sent PUBREL.
    pub(super) unreleased: BTreeSet<Pid>,
    filters: Vec<Subscription>,
    waiting: VecDeque<Delivery>,
    in_flight: VecDeque<(Pid, Delivery)>,
    backlog: usize,
    last_pid: Pid,
    /// The last time at which no message was in flight, or the oldest one was acknowledged.
    progressed_at: Duration,
}

impl Session {
    pub(super) fn persistent(client_id: &str, user: &str) -> Self {
        Self { client_id: client_id.into(), user: user.into(), is_persistent: true, ..Self::default() }
    }

    pub(super) fn subscribe(&mut self, filter: &TopicFilter, qos: QoS, tick: Tick) -> SubscribeReturnCode {
        let granted = qos.min(QoS::Level1);
        if let Some(known) = self.filters.iter_mut().find(|known| known.filter == *filter) {
            known.qos = granted;
            known.since[1] = tick;
            return granted.into();
        }

        let bytes = self.filters.iter().map(|known| known.filter.len()).sum::<usize>() + filter.len();
        if !is_supported_filter(filter) || self.filters.len() >= MAX_FILTERS || bytes > MAX_FILTER_BYTES {
            return SubscribeReturnCode::Failure;
        }

        self.filters.push(Subscription { filter: filter.clone(), qos: granted, since: [tick; 2] });
        granted.into()
    }

    pub(super) fn unsubscribe(&mut self, filter: &TopicFilter) {
        self.filters.retain(|known| known.filter != *filter);
    }

    /// Returns the highest QoS of the subscriptions that match a topic.
    pub(super) fn granted_qos(&self, topic: &str, audience: &Audience) -> Option<QoS> {
        let addressed = self.filters.iter().filter(|known| known.since.iter().any(|tick| audience.contains(tick)));
        addressed.filter(|known| matches(&known.filter, topic)).map(|known| known.qos).max()
    }

    /// Queues a message if a subscription matches it, and returns whether it did. A full backlog increments `dropped`.
    pub(super) fn offer(&mut self, delivery: &Delivery, audience: &Audience, dropped: &mut u64) -> bool {
        let Some(granted) = self.granted_qos(&delivery.message.topic, audience) else { return false };
        if self.backlog >= MAX_BACKLOG {
            *dropped += 1;
            return false;
        }

        let qos = granted.min(delivery.qos);
        self.backlog += delivery.message.footprint();
        self.waiting.push_back(Delivery {
            qos,
            is_stored: delivery.is_stored && qos != QoS::Level0,
            ..delivery.clone()
        });
        true
    }

    /// Queues a message from the claim.
    pub(super) fn restore(&mut self, message: Message) {
        self.backlog += message.footprint();
        self.waiting.push_back(Delivery { is_stored: true, ..Delivery::new(message, QoS::Level1) });
    }

    pub(super) fn is_worth_storing(&self) -> bool {
        self.is_persistent && (!self.filters.is_empty() || self.undelivered() > 0)
    }

    pub(super) fn filters(&self) -> impl Iterator<Item = (&TopicFilter, QoS)> {
        self.filters.iter().map(|known| (&known.filter, known.qos))
    }

    /// Returns the messages that belong on the claim, oldest first.
    pub(super) fn stored(&self) -> impl Iterator<Item = &Message> {
        let all = self.in_flight.iter().map(|(_, delivery)| delivery).chain(&self.waiting);
        all.filter(|delivery| delivery.is_stored).map(|delivery| &delivery.message)
    }

    /// Returns the time since which the oldest message in flight has been waiting for its acknowledgement.
    pub(super) fn waiting_since(&self) -> Option<Duration> {
        self.in_flight.front().map(|_| self.progressed_at)
    }

    pub(super) fn transmit(&mut self, wire: &mut Wire, now: Duration) {
        if self.in_flight.is_empty() {
            self.progressed_at = now;
        }

        while self.in_flight.len() < MAX_IN_FLIGHT
            && !wire.is_congested()
            && let Some(delivery) = self.waiting.pop_front()
        {
            if delivery.qos == QoS::Level0 {
                wire.send(delivery.message.to_publish(QosPid::Level0));
                self.backlog -= delivery.message.footprint();
            } else {
                let pid = self.unused_pid();
                wire.send(delivery.message.to_publish(QosPid::Level1(pid)));
                self.in_flight.push_back((pid, delivery));
            }
        }
    }

    /// Removes and returns a message in flight.
    pub(super) fn acknowledge(&mut self, pid: Pid, now: Duration) -> Option<Delivery> {
        let index = self.in_flight.iter().position(|(known, _)| *known == pid)?;
        if index == 0 {
            self.progressed_at = now;
        }

        self.backlog -= self.in_flight[index].1.message.footprint();
        self.in_flight.remove(index).map(|(_, delivery)| delivery)
    }

    /// Marks the messages for the claim, and returns their guards, so that an absent client does not delay the others.
    pub(super) fn suspend(&mut self) -> Vec<AckGuard> {
        let mut guards = Vec::new();
        for delivery in self.in_flight.iter_mut().map(|(_, delivery)| delivery).chain(&mut self.waiting) {
            delivery.is_stored = delivery.qos != QoS::Level0;
            guards.extend(delivery.guard.take());
        }
        guards
    }

    /// Sends the unacknowledged messages again, on a new connection.
    pub(super) fn resume(&mut self, wire: &mut Wire, now: Duration) {
        self.progressed_at = now;
        for (pid, delivery) in &self.in_flight {
            wire.send(Publish { dup: true, ..delivery.message.to_publish(QosPid::Level1(*pid)) });
        }
    }

    pub(super) fn undelivered(&self) -> u64 {
        (self.waiting.len() + self.in_flight.len()) as u64
    }

    fn unused_pid(&mut self) -> Pid {
        loop {
            self.last_pid += 1;
            if self.in_flight.iter().all(|(pid, _)| *pid != self.last_pid) {
                return self.last_pid;
            }
        }
    }
}
