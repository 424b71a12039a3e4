//! The state of one connection to the broker: its messages in flight and its keep-alive.

use std::collections::VecDeque;
use std::rc::{Rc, Weak};
use std::time::Duration;

use mqtt_proto::v3::{Connect, Packet};
use mqtt_proto::{Pid, QosPid};

use super::Failure;
use super::refusal::Mode;
use crate::local::AckGuard;
use crate::queue::{Queue, Record};
use crate::settings::Settings;
use crate::wire::Wire;

const MAX_IN_FLIGHT_BYTES: usize = 256 << 10;
/// Number of messages from the broker above which the oldest is acknowledged without waiting for its subscribers.
const MAX_PENDING_ACKS: usize = 4096;
/// Number of later pings to which the broker may respond before it acknowledges a message.
const MAX_OVERTAKING_PINGS: u64 = 3;
/// Messages have the packet identifiers up to this one, and other requests have higher ones.
pub(super) const MAX_MESSAGE_PID: u16 = 60_000;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Phase {
    AwaitingConnack,
    /// The first ping is outstanding. A broker that objects to the subscriptions closes the connection in this phase,
    /// so no message becomes a suspect.
    AwaitingPing,
    Established,
}

struct InFlight {
    record: Record,
    pid: Pid,
    is_acknowledged: bool,
}

pub(super) struct Connection {
    pub(super) wire: Wire,
    pub(super) phase: Phase,
    pub(super) mode: Mode,
    /// The keep-alive that CONNECT has declared.
    pub(super) keep_alive: Duration,
    pub(super) opened_at: Duration,
    pub(super) received_at: Duration,
    pub(super) is_subscribing: bool,
    pinged_at: Duration,
    pings: u64,
    pub(super) ping_responses: u64,
    in_flight: VecDeque<InFlight>,
    in_flight_bytes: usize,
    last_pid: u16,
    next_sequence: u64,
    /// The time and the number of pings when the oldest message in flight became the oldest.
    progressed_at: Duration,
    pings_at_progress: u64,
    pending_acks: VecDeque<(Pid, Weak<()>)>,
}

impl Connection {
    pub(super) fn new(settings: &Settings, keep_alive: Duration, mode: Mode, now: Duration) -> Self {
        let seconds = u16::try_from(keep_alive.as_millis().div_ceil(1000)).unwrap_or(u16::MAX);
        let mut wire = Wire::default();
        wire.send(Connect {
            // With a persistent session, the broker keeps subscribed messages during an outage.
            clean_session: settings.subscribe.is_empty(),
            username: settings.username.as_deref().map(Into::into),
            password: settings.password.clone().map(Into::into),
            ..Connect::new(settings.client_id.as_str().into(), seconds)
        });

        Self {
            wire,
            phase: Phase::AwaitingConnack,
            mode,
            keep_alive,
            opened_at: now,
            received_at: now,
            is_subscribing: false,
            pinged_at: now,
            pings: 0,
            ping_responses: 0,
            in_flight: VecDeque::new(),
            in_flight_bytes: 0,
            last_pid: 0,
            next_sequence: 0,
            progressed_at: now,
            pings_at_progress: 0,
            pending_acks: VecDeque::new(),
        }
    }

    pub(super) fn ping(&mut self, now: Duration) {
        self.wire.send(Packet::Pingreq);
        self.pinged_at = now;
        self.pings += 1;
    }

    /// Returns the earliest time at which [`Self::check_liveness`] can have an effect without further input.
    pub(super) fn next_timer(&self, interval: Duration) -> Duration {
        (self.pinged_at + interval).min(self.received_at + 2 * interval)
    }

    /// Sends a ping if one is due, and returns an error if the broker has stopped responding.
    pub(super) fn check_liveness(&mut self, interval: Duration, now: Duration) -> Result<(), Failure> {
        // Any input counts, because on a slow link a ping waits behind the messages.
        let timeout = 2 * if self.in_flight.is_empty() { interval } else { self.keep_alive };
        if now - self.received_at > timeout {
            return Err(Failure::Silent);
        }
        if !self.in_flight.is_empty() && self.ping_responses >= self.pings_at_progress + MAX_OVERTAKING_PINGS {
            return Err(Failure::Unacknowledged);
        }

        if self.phase != Phase::AwaitingConnack && now - self.pinged_at >= interval {
            self.ping(now);
        }
        Ok(())
    }

    /// Sends messages from the queue until the window is full.
    pub(super) fn forward(&mut self, queue: &mut Queue, max_in_flight: usize, now: Duration) {
        let window = if self.mode == Mode::Pipelined { max_in_flight } else { 1 };

        while self.in_flight.len() < window
            && self.in_flight_bytes < MAX_IN_FLIGHT_BYTES
            && !self.wire.is_congested()
            && let Some(record) = self.next_record(queue, now)
        {
            if self.in_flight.is_empty() {
                self.mark_progress(now);
            }

            self.last_pid = self.last_pid % MAX_MESSAGE_PID + 1;
            let pid = Pid::try_from(self.last_pid).expect("not zero");
            self.wire.send(record.message.to_publish(QosPid::Level1(pid)));
            self.in_flight_bytes += record.message.size();
            self.in_flight.push_back(InFlight { record, pid, is_acknowledged: false });
        }
    }

    pub(super) fn mark_acknowledged(&mut self, pid: Pid) {
        if let Some(sent) = self.in_flight.iter_mut().find(|sent| sent.pid == pid) {
            sent.is_acknowledged = true;
        }
    }

    /// Removes the oldest message in flight if the broker has acknowledged it.
    pub(super) fn take_acknowledged(&mut self, now: Duration) -> Option<Record> {
        let InFlight { record, .. } = self.in_flight.pop_front_if(|sent| sent.is_acknowledged)?;
        self.in_flight_bytes -= record.message.size();
        self.mark_progress(now);
        Some(record)
    }

    pub(super) fn oldest_in_flight(&self) -> Option<&Record> {
        self.in_flight.front().map(|sent| &sent.record)
    }

    /// Returns whether the oldest message may have been in transit for so long that the broker's keep-alive expired.
    pub(super) fn is_transfer_overdue(&self, now: Duration) -> bool {
        // The broker's timer started at the previous packet, up to one keep-alive before the message.
        now - self.progressed_at >= self.keep_alive / 2 && self.ping_responses <= self.pings_at_progress
    }

    /// Schedules the acknowledgement of a message from the broker for the time when the result is dropped.
    pub(super) fn defer_ack(&mut self, pid: Pid) -> AckGuard {
        let guard = AckGuard::default();
        self.pending_acks.push_back((pid, Rc::downgrade(&guard)));
        guard
    }

    pub(super) fn send_acks(&mut self) {
        while let Some((pid, guard)) = self.pending_acks.front()
            && (guard.strong_count() == 0 || self.pending_acks.len() > MAX_PENDING_ACKS)
        {
            self.wire.send(Packet::Puback(*pid));
            self.pending_acks.pop_front();
        }
    }

    fn next_record(&mut self, queue: &mut Queue, now: Duration) -> Option<Record> {
        if let Mode::Control(sequence) = self.mode {
            match queue.get(sequence, now) {
                Some(control) => return Some(control),
                None => self.mode = Mode::Suspect,
            }
        }

        let record = queue.get(self.next_sequence, now)?;
        self.next_sequence = record.sequence + 1;
        Some(record)
    }

    fn mark_progress(&mut self, now: Duration) {
        self.progressed_at = now;
        self.pings_at_progress = self.pings;
    }
}
