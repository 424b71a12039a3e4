//! The messages in flight, which outlive a connection.
//!
//! A broker acknowledges in order, however late. A message has therefore failed only if a later one overtakes it, or if
//! it is the oldest when the connection ends or has been silent for [`MAX_SILENCE`].

use std::collections::VecDeque;
use std::rc::Rc;
use std::time::Duration;

use mqtt_proto::v3::Publish;
use mqtt_proto::{Pid, QosPid};

use super::Failure;
use super::connection::{Connection, MAX_MESSAGE_PID};
use super::echo::Echoes;
use super::pacer::Pacer;
use crate::backlog::{Backlog, Item, Source};
use crate::message::Message;
use crate::queue::Queue;
use crate::settings::Settings;

const MAX_IN_FLIGHT_BYTES: usize = 256 << 10;
/// Number of failures at which a message is parked, and the same if the broker has accepted similar ones.
const MAX_FAILURES: u32 = 3;
const MAX_PROVEN_FAILURES: u32 = 6;
/// Minimum time in which a broker may still react to a message that it has received.
const MIN_GRACE: Duration = Duration::from_millis(500);
/// Pause after which the last place of the window is used, for a message that can overtake the others.
const LAST_PLACE_DELAY: Duration = Duration::from_secs(1);
/// Size up to which a window cannot spare that place.
const SMALL_WINDOW: usize = 4;
/// Time without any acknowledgement after which the oldest message is repeated. Delays and losses are remembered as long.
const MAX_SILENCE: Duration = Duration::from_secs(90);

/// A transmission on the current connection.
#[derive(Clone, Copy)]
struct Transmission {
    at: Duration,
    number: u64,
    /// Number of earlier pings.
    pings: u64,
    /// Time at which the response to a later packet proved that the broker has received the message.
    received_at: Option<Duration>,
    /// Whether no other message can be the cause if the connection fails.
    is_isolated: bool,
    is_overtaken: bool,
}

struct Entry {
    item: Item,
    /// The message as the broker gets it.
    remote: Message,
    pid: Pid,
    sent: Option<Transmission>,
    first_sent_at: Option<Duration>,
    failures: u32,
    /// Whether a connection has failed while the message was in flight.
    was_interrupted: bool,
    was_lost: bool,
    /// The throughput before the first transmission.
    throughput: usize,
}

impl Entry {
    fn is_probe(&self) -> bool {
        matches!(self.item.source, Source::Probe(_))
    }
}

pub(super) struct Outbox {
    settings: Rc<Settings>,
    window: VecDeque<Entry>,
    last_pid: u16,
    transmissions: u64,
    sent_at: Duration,
    /// The longest recent time until an acknowledgement, and the time at which it expires.
    latency: (Duration, Duration),
    acknowledged_at: Duration,
    /// Time until which the broker is known to lose messages, so that they need not be overtaken.
    lossy_until: Duration,
    /// Whether a message waits for the pacer.
    is_paced: bool,
    pub(super) pacer: Pacer,
    pub(super) echoes: Echoes,
    pub(super) resent: u64,
}

impl Outbox {
    pub(super) fn new(settings: Rc<Settings>) -> Self {
        Self {
            pacer: Pacer::new(&settings),
            settings,
            window: VecDeque::new(),
            last_pid: 0,
            transmissions: 0,
            sent_at: Duration::ZERO,
            latency: Default::default(),
            acknowledged_at: Duration::ZERO,
            lossy_until: Duration::ZERO,
            is_paced: false,
            echoes: Echoes::default(),
            resent: 0,
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.window.is_empty()
    }

    /// Returns the time since which messages have been in flight without any acknowledgement.
    pub(super) fn waiting_since(&self) -> Option<Duration> {
        Some(self.window.front()?.first_sent_at?.max(self.acknowledged_at))
    }

    /// Returns the time at which the pacer releases a waiting message.
    pub(super) fn next_send(&self) -> Option<Duration> {
        self.is_paced.then(|| self.pacer.available_at())
    }

    /// Sends messages until the window is full, or the next one has to wait.
    pub(super) fn send(
        &mut self,
        connection: &mut Connection,
        backlog: &mut Backlog,
        queue: &mut Queue,
        now: Duration,
    ) {
        self.is_paced = false;
        while !connection.wire.is_congested() {
            let unsent = self.window.iter().position(|entry| entry.sent.is_none());
            let Some(index) = unsent.or_else(|| self.admit(backlog, queue, now)) else { return };

            let entry = &self.window[index];
            let is_doubtful = entry.failures >= 2 || !backlog.breakers.is_proven(&entry.item.record.message);
            let is_isolated = entry.is_probe() || (entry.was_interrupted && is_doubtful);
            if self.oldest_pending(now).is_some_and(|(_, other)| is_isolated || other.is_isolated) {
                return;
            }
            if now < self.pacer.available_at() {
                self.is_paced = true;
                return;
            }

            self.transmit(index, is_isolated, connection, now);
        }
    }

    /// Handles a PUBACK, and returns whether it belongs to a message in flight.
    pub(super) fn acknowledge(&mut self, pid: Pid, backlog: &mut Backlog, queue: &mut Queue, now: Duration) -> bool {
        let Some(index) = self.window.iter().position(|entry| entry.pid == pid && entry.first_sent_at.is_some()) else {
            return false;
        };

        self.supersede_older(index);
        let entry = self.remove(index, now);
        if let Some(sent) = entry.sent {
            let others = self.window.iter_mut().filter_map(|entry| entry.sent.as_mut());
            for earlier in others.filter(|other| other.number < sent.number && !other.is_overtaken) {
                earlier.is_overtaken = true;
                earlier.received_at = Some(now);
            }
            if now - sent.at >= self.latency.0 || now >= self.latency.1 {
                self.latency = (now - sent.at, now + MAX_SILENCE);
            }
        }

        // Only the success of a repetition shows that the cause was the rate, and not the message.
        if let Some(sent_at) = entry.first_sent_at.filter(|_| entry.was_lost) {
            self.pacer.slow_down(sent_at, entry.throughput, now);
        }
        self.acknowledged_at = now;
        self.pacer.acknowledged(now);
        backlog.delivered(entry.item, queue, now);
        true
    }

    /// Repeats or parks the messages that the broker has received and not acknowledged.
    pub(super) fn check_timeouts(
        &mut self,
        connection: &mut Connection,
        backlog: &mut Backlog,
        now: Duration,
    ) -> Result<(), Failure> {
        // On a slow link, time alone proves nothing.
        let grace = (2 * self.latency.0).clamp(MIN_GRACE, MAX_SILENCE);
        for sent in self.window.iter_mut().filter_map(|entry| entry.sent.as_mut()) {
            if connection.ping_responses > sent.pings {
                sent.received_at.get_or_insert(now);
            } else if connection.pings == connection.ping_responses && now - sent.at >= grace {
                connection.ping(now);
            }
        }

        let is_lossy = now < self.lossy_until;
        let is_lost = |entry: &Entry| {
            let received_at = entry.sent.filter(|sent| sent.is_overtaken || is_lossy).and_then(|sent| sent.received_at);
            received_at.is_some_and(|time| now - time >= grace * (1 << entry.failures.min(MAX_PROVEN_FAILURES)))
        };
        while let Some(index) = self.window.iter().position(is_lost) {
            let entry = &mut self.window[index];
            if entry.sent.take().is_some_and(|sent| sent.is_overtaken) {
                self.lossy_until = now + MAX_SILENCE;
            }
            entry.failures += 1;
            entry.was_lost = true;
            self.park_if_exhausted(index, backlog, now);
        }

        if let Some(oldest) = self.window.front_mut()
            && let Some(received_at) = oldest.sent.and_then(|sent| sent.received_at)
            && now - received_at.max(self.acknowledged_at) >= MAX_SILENCE
        {
            oldest.sent = None;
            oldest.failures += 2;
            if oldest.failures >= MAX_FAILURES && self.park_if_exhausted(0, backlog, now) {
                // The connection itself may be the cause.
                return Err(Failure::Unacknowledged);
            }
        }
        Ok(())
    }

    /// Returns the size of the oldest message that may not have reached the broker, and its time in transit.
    pub(super) fn in_transit(&self, now: Duration) -> Option<(usize, Duration)> {
        let (index, sent) = self.oldest_pending(now)?;
        Some((self.window[index].remote.size(), now - sent.at.max(self.acknowledged_at)))
    }

    /// Counts a failed connection against its oldest message, and returns whether that is parked as a result.
    pub(super) fn blame(&mut self, connection: &Connection, backlog: &mut Backlog, now: Duration) -> bool {
        if let Some((index, sent)) = self.oldest_pending(now).or_else(|| Some((0, self.window.front()?.sent?))) {
            let entry = &mut self.window[index];
            entry.failures += 1;
            if sent.is_isolated || !backlog.breakers.is_proven(&entry.item.record.message) {
                return sent.is_isolated && self.park_if_exhausted(index, backlog, now);
            }
            if connection.delivered > 0 && (self.is_paced || self.window.len() > 1) {
                self.pacer.connection_cut(connection.delivered, now);
            }
        }

        backlog.breakers.reset_delays();
        false
    }

    /// Schedules the messages in flight for the next connection.
    pub(super) fn interrupt(&mut self) {
        self.is_paced = false;
        for entry in &mut self.window {
            entry.was_interrupted = entry.first_sent_at.is_some();
            entry.sent = None;
        }
    }

    /// Adds the next message to the window if there is room, and returns its index.
    fn admit(&mut self, backlog: &mut Backlog, queue: &mut Queue, now: Duration) -> Option<usize> {
        // An ignored probe stays for a long time. The last place is also reserved beyond the limit in bytes.
        let sizes = self.window.iter().filter(|entry| !entry.is_probe()).map(|entry| entry.remote.size());
        let is_last_place_free = self.settings.max_in_flight <= SMALL_WINDOW || now >= self.sent_at + LAST_PLACE_DELAY;
        let others = sizes.clone().rev().skip(is_last_place_free.into());
        let count = sizes.count() + usize::from(!is_last_place_free);
        if count >= self.settings.max_in_flight || others.sum::<usize>() >= MAX_IN_FLIGHT_BYTES {
            return None;
        }

        let item = backlog.take(queue, now)?;
        let message = &item.record.message;
        let Some(topic) = self.settings.topics.to_remote(&message.topic) else {
            backlog.failed(&item, now);
            return None;
        };

        let entry = Entry {
            remote: Message { topic, payload: message.payload.clone(), retain: message.retain && self.settings.retain },
            item,
            pid: self.unused_pid(),
            sent: None,
            first_sent_at: None,
            failures: 0,
            was_interrupted: false,
            was_lost: false,
            throughput: self.pacer.throughput(),
        };
        self.window.push_back(entry);
        Some(self.window.len() - 1)
    }

    fn transmit(&mut self, index: usize, is_isolated: bool, connection: &mut Connection, now: Duration) {
        let entry = &mut self.window[index];
        let number = self.transmissions;
        let pings = connection.pings;
        entry.sent = Some(Transmission { at: now, number, pings, received_at: None, is_isolated, is_overtaken: false });
        self.transmissions += 1;
        self.sent_at = now;

        let dup = entry.first_sent_at.is_some();
        entry.first_sent_at.get_or_insert(now);
        self.resent += u64::from(dup);

        let before = connection.wire.output.len();
        connection.wire.send(Publish { dup, ..entry.remote.to_publish(QosPid::Level1(entry.pid)) });
        self.pacer.sent(connection.wire.output.len() - before, now);

        if self.settings.topics.to_local(&entry.remote.topic).as_ref() == Some(&entry.item.record.message.topic) {
            self.echoes.expect(&entry.remote, entry.pid);
        }
    }

    /// Keeps the repetition of an older message from replacing this retained one at the broker.
    fn supersede_older(&mut self, index: usize) {
        let Item { record, source } = &self.window[index].item;
        if !record.message.retain || *source != Source::Queue {
            return;
        }

        let topic = record.message.topic.clone();
        for older in self.window.range_mut(..index).filter(|older| older.item.record.message.topic == topic) {
            older.item.record.message.retain = false;
            older.remote.retain = false;
        }
    }

    fn park_if_exhausted(&mut self, index: usize, backlog: &mut Backlog, now: Duration) -> bool {
        let entry = &self.window[index];
        let is_proven = backlog.breakers.is_proven(&entry.item.record.message);
        if !entry.is_probe() && entry.failures < if is_proven { MAX_PROVEN_FAILURES } else { MAX_FAILURES } {
            return false;
        }

        backlog.failed(&self.remove(index, now).item, now);
        while let Some(similar) = self
            .window
            .iter()
            .position(|entry| !entry.is_probe() && backlog.breakers.covers(&entry.item.record.message))
        {
            backlog.park(&self.remove(similar, now).item, now);
        }
        true
    }

    fn remove(&mut self, index: usize, now: Duration) -> Entry {
        let entry = self.window.remove(index).expect("the index is in the window");
        self.echoes.settle(entry.pid, now);
        entry
    }

    /// Returns the oldest transmission to which the broker may still react.
    fn oldest_pending(&self, now: Duration) -> Option<(usize, Transmission)> {
        let mut sent = self.window.iter().enumerate().filter_map(|(index, entry)| Some((index, entry.sent?)));
        sent.find(|(_, sent)| sent.received_at.is_none_or(|time| now - time < MIN_GRACE))
    }

    fn unused_pid(&mut self) -> Pid {
        loop {
            self.last_pid = self.last_pid % MAX_MESSAGE_PID + 1;
            if self.window.iter().all(|entry| entry.pid.value() != self.last_pid) {
                return Pid::try_from(self.last_pid).expect("not zero");
            }
        }
    }
}
