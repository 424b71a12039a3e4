//! The messages in flight, which outlive a connection: their retransmission, and the blame for a failure.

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
/// Minimum wait for an acknowledgement, both before a ping and after its response.
const MIN_ACK_TIMEOUT: Duration = Duration::from_millis(500);
const MAX_RETIRED: usize = 64;

/// A transmission on the current connection.
#[derive(Clone, Copy)]
struct Transmission {
    at: Duration,
    /// Number of earlier pings.
    pings: u64,
    /// Time at which the response to a later ping proved that the broker has received the message.
    received_at: Option<Duration>,
    /// Whether no other message can be the cause if the connection fails.
    is_isolated: bool,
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
    /// The throughput at the time when the acknowledgement first went missing.
    lost_at_throughput: Option<usize>,
}

impl Entry {
    fn is_probe(&self) -> bool {
        matches!(self.item.source, Source::Probe(_))
    }
}

/// The message that a failed connection was transmitting.
pub(super) struct Suspect {
    index: usize,
    pub(super) size: usize,
    pub(super) is_proven: bool,
    /// The time for which it may have been in transit.
    pub(super) transit: Duration,
}

pub(super) struct Outbox {
    settings: Rc<Settings>,
    window: VecDeque<Entry>,
    last_pid: u16,
    /// A decaying maximum of the time until an acknowledgement.
    latency: Duration,
    acknowledged_at: Duration,
    /// Messages that have left the window after a timeout, with the time of their first transmission.
    retired: VecDeque<(Pid, Duration)>,
    /// Whether a message waits for the pacer.
    is_paced: bool,
    /// Whether the last attempt to add a message found the window full.
    was_full: bool,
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
            latency: Duration::ZERO,
            acknowledged_at: Duration::ZERO,
            retired: VecDeque::new(),
            is_paced: false,
            was_full: false,
            echoes: Echoes::default(),
            resent: 0,
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.window.is_empty()
    }

    /// Returns whether the window or the pacer has limited the latest transmissions.
    pub(super) fn is_saturated(&self) -> bool {
        self.is_paced || self.was_full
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

            self.window[index].sent =
                Some(Transmission { at: now, pings: connection.pings, received_at: None, is_isolated });
            self.transmit(index, connection, now);
        }
    }

    /// Handles a PUBACK, and returns whether it belongs to a message in flight.
    pub(super) fn acknowledge(&mut self, pid: Pid, backlog: &mut Backlog, queue: &mut Queue, now: Duration) -> bool {
        let Some(index) = self.window.iter().position(|entry| entry.pid == pid && entry.first_sent_at.is_some()) else {
            if let Some((_, sent_at)) = self.retired.iter().find(|(retired, _)| *retired == pid) {
                // The broker is slow, and has lost nothing.
                self.latency = self.latency.max(now - *sent_at).min(self.settings.keep_alive);
                self.pacer.undo();
            }
            return false;
        };

        self.supersede_older(index);
        let entry = self.remove(index, now);
        match (entry.lost_at_throughput.zip(entry.first_sent_at), entry.sent) {
            // Only the success of a repetition shows that the cause was the rate, and not the message.
            (Some((throughput, sent_at)), Some(_)) => self.pacer.slow_down(sent_at, throughput, now),
            (None, Some(sent)) => self.latency = (self.latency * 7 / 8).max(now - sent.at),
            (_, None) => {}
        }

        self.acknowledged_at = now;
        self.pacer.acknowledged(now);
        backlog.delivered(entry.item, queue);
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
        let timeout = self.ack_timeout();
        for sent in self.window.iter_mut().filter_map(|entry| entry.sent.as_mut()) {
            if connection.ping_responses > sent.pings {
                sent.received_at.get_or_insert(now);
            } else if connection.pings == connection.ping_responses && now - sent.at >= timeout {
                connection.ping(now);
            }
        }

        while let Some(index) = self.window.iter().position(|entry| self.is_overdue(entry, now)) {
            let entry = &mut self.window[index];
            entry.sent = None;
            entry.failures += 1;
            entry.lost_at_throughput.get_or_insert(self.pacer.throughput());

            // A connection on which nothing is acknowledged may itself be the cause.
            let is_stuck = match entry.is_probe() {
                true => !backlog.breakers.accepts_any(),
                false => {
                    entry.failures == MAX_PROVEN_FAILURES - 1
                        && !entry.was_interrupted
                        && entry.first_sent_at.is_some_and(|sent_at| self.acknowledged_at <= sent_at + timeout)
                }
            };
            self.park_if_exhausted(index, backlog, now);
            if is_stuck {
                return Err(Failure::Unacknowledged);
            }
        }
        Ok(())
    }

    /// Returns the message that may have ended a connection.
    pub(super) fn suspect(&self, backlog: &Backlog, now: Duration) -> Option<Suspect> {
        let any_sent = || self.window.iter().enumerate().find_map(|(index, entry)| Some((index, entry.sent?)));
        let (index, sent) = self.oldest_pending(now).or_else(any_sent)?;

        let entry = &self.window[index];
        Some(Suspect {
            index,
            size: entry.remote.size(),
            is_proven: !entry.is_probe() && backlog.breakers.is_proven(&entry.item.record.message),
            transit: if sent.received_at.is_some() { Duration::ZERO } else { now - sent.at.max(self.acknowledged_at) },
        })
    }

    /// Counts a failed connection against a message, and returns whether that is parked as a result.
    pub(super) fn blame(&mut self, suspect: &Suspect, backlog: &mut Backlog, now: Duration) -> bool {
        let entry = &mut self.window[suspect.index];
        entry.failures += 1;
        entry.sent.is_some_and(|sent| sent.is_isolated) && self.park_if_exhausted(suspect.index, backlog, now)
    }

    /// Schedules the messages in flight for the next connection.
    pub(super) fn interrupt(&mut self) {
        self.is_paced = false;
        self.retired.clear();
        for entry in &mut self.window {
            entry.was_interrupted = entry.first_sent_at.is_some();
            entry.sent = None;
        }
    }

    /// Adds the next message to the window if there is room, and returns its index.
    fn admit(&mut self, backlog: &mut Backlog, queue: &mut Queue, now: Duration) -> Option<usize> {
        // An ignored probe stays for a long time.
        let sizes = self.window.iter().filter(|entry| !entry.is_probe()).map(|entry| entry.remote.size());
        self.was_full =
            sizes.clone().count() >= self.settings.max_in_flight || sizes.sum::<usize>() >= MAX_IN_FLIGHT_BYTES;
        if self.was_full {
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
            lost_at_throughput: None,
        };
        self.window.push_back(entry);
        Some(self.window.len() - 1)
    }

    fn transmit(&mut self, index: usize, connection: &mut Connection, now: Duration) {
        let entry = &mut self.window[index];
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

        if let Some(sent_at) = entry.first_sent_at.filter(|_| entry.lost_at_throughput.is_some()) {
            self.retired.truncate(MAX_RETIRED - 1);
            self.retired.push_front((entry.pid, sent_at));
        }
        entry
    }

    /// Returns the oldest transmission to which the broker may still react.
    fn oldest_pending(&self, now: Duration) -> Option<(usize, Transmission)> {
        let mut sent = self.window.iter().enumerate().filter_map(|(index, entry)| Some((index, entry.sent?)));
        sent.find(|(_, sent)| sent.received_at.is_none_or(|time| now - time < self.ack_timeout()))
    }

    fn is_overdue(&self, entry: &Entry, now: Duration) -> bool {
        let Some(received_at) = entry.sent.and_then(|sent| sent.received_at) else { return false };
        let timeout = match entry.is_probe() {
            true => 2 * self.settings.keep_alive,
            false => self.ack_timeout() * (1 << entry.failures.min(MAX_PROVEN_FAILURES)),
        };
        now - received_at >= timeout
    }

    fn ack_timeout(&self) -> Duration {
        (2 * self.latency).clamp(MIN_ACK_TIMEOUT, self.settings.keep_alive)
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
