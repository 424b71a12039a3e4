//! The subscriptions of a local client, and the messages on their way to it.

use std::collections::{BTreeSet, VecDeque};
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

/// A message for local subscribers.
#[derive(Clone)]
pub(crate) struct Delivery {
    pub(crate) message: Message,
    pub(crate) qos: QoS,
    pub(crate) guard: Option<AckGuard>,
}

#[derive(Default)]
pub(super) struct Session {
    pub(super) client_id: String,
    /// Whether the session outlives its connection.
    pub(super) is_persistent: bool,
    /// Identifiers of the accepted QoS 2 messages for which the client has not sent PUBREL.
    pub(super) unreleased: BTreeSet<Pid>,
    filters: Vec<(TopicFilter, QoS)>,
    waiting: VecDeque<Delivery>,
    in_flight: VecDeque<(Pid, Delivery)>,
    backlog: usize,
    last_pid: Pid,
    /// The last time at which no message was in flight, or the oldest one was acknowledged.
    progressed_at: Duration,
}

impl Session {
    pub(super) fn subscribe(&mut self, filter: &TopicFilter, qos: QoS) -> SubscribeReturnCode {
        self.unsubscribe(filter);

        let bytes = self.filters.iter().map(|(known, _)| known.len()).sum::<usize>() + filter.len();
        if !is_supported_filter(filter) || self.filters.len() >= MAX_FILTERS || bytes > MAX_FILTER_BYTES {
            return SubscribeReturnCode::Failure;
        }

        let granted = qos.min(QoS::Level1);
        self.filters.push((filter.clone(), granted));
        granted.into()
    }

    pub(super) fn unsubscribe(&mut self, filter: &TopicFilter) {
        self.filters.retain(|(known, _)| known != filter);
    }

    /// Returns the highest QoS of the subscriptions that match a topic.
    pub(super) fn granted_qos(&self, topic: &str) -> Option<QoS> {
        self.filters.iter().filter(|(filter, _)| matches(filter, topic)).map(|(_, qos)| *qos).max()
    }

    /// Queues a message if a subscription matches it. Increments `dropped` instead if the backlog is full.
    pub(super) fn offer(&mut self, delivery: &Delivery, dropped: &mut u64) {
        let Some(granted) = self.granted_qos(&delivery.message.topic) else { return };
        if self.backlog >= MAX_BACKLOG {
            *dropped += 1;
            return;
        }

        self.backlog += delivery.message.footprint();
        self.waiting.push_back(Delivery { qos: granted.min(delivery.qos), ..delivery.clone() });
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

    pub(super) fn acknowledge(&mut self, pid: Pid, now: Duration) {
        let Some(index) = self.in_flight.iter().position(|(known, _)| *known == pid) else { return };
        if index == 0 {
            self.progressed_at = now;
        }

        self.backlog -= self.in_flight[index].1.message.footprint();
        self.in_flight.remove(index);
    }

    /// Releases the acknowledgements to the broker, so that an absent client does not delay the others.
    pub(super) fn suspend(&mut self) {
        for delivery in self.in_flight.iter_mut().map(|(_, delivery)| delivery).chain(&mut self.waiting) {
            delivery.guard = None;
        }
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
