//! The state of one connection to the broker: its keep-alive and the acknowledgements that it owes.

use std::collections::VecDeque;
use std::rc::{Rc, Weak};
use std::time::Duration;

use mqtt_proto::Pid;
use mqtt_proto::v3::{Connect, Packet};

use super::Failure;
use crate::local::AckGuard;
use crate::wire::Wire;

/// Number of messages from the broker above which the oldest is acknowledged without waiting for its subscribers.
const MAX_PENDING_ACKS: usize = 4096;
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

/// Returns a packet identifier that no message uses.
pub(super) fn request_pid(number: usize) -> Pid {
    let offset = number % usize::from(u16::MAX - MAX_MESSAGE_PID);
    Pid::try_from(MAX_MESSAGE_PID + 1 + offset as u16).expect("not zero")
}

pub(super) struct Connection {
    pub(super) wire: Wire,
    pub(super) phase: Phase,
    /// The keep-alive that CONNECT has declared.
    pub(super) keep_alive: Duration,
    pub(super) opened_at: Duration,
    pub(super) received_at: Duration,
    pinged_at: Duration,
    pub(super) pings: u64,
    pub(super) ping_responses: u64,
    /// Number of messages that the broker has acknowledged.
    pub(super) delivered: usize,
    pending_acks: VecDeque<(Pid, Weak<()>)>,
}

impl Connection {
    pub(super) fn new(connect: Connect, keep_alive: Duration, now: Duration) -> Self {
        let seconds = u16::try_from(keep_alive.as_millis().div_ceil(1000)).unwrap_or(u16::MAX);
        let mut wire = Wire::default();
        wire.send(Connect { keep_alive: seconds, ..connect });

        Self {
            wire,
            phase: Phase::AwaitingConnack,
            keep_alive,
            opened_at: now,
            received_at: now,
            pinged_at: now,
            pings: 0,
            ping_responses: 0,
            delivered: 0,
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
    pub(super) fn check_liveness(
        &mut self,
        interval: Duration,
        timeout: Duration,
        now: Duration,
    ) -> Result<(), Failure> {
        // Any input counts, because on a slow link a ping waits behind the messages.
        if now - self.received_at > timeout {
            return Err(Failure::Silent);
        }

        if self.phase != Phase::AwaitingConnack && now - self.pinged_at >= interval {
            self.ping(now);
        }
        Ok(())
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

    pub(super) fn has_pending_acks(&self) -> bool {
        !self.pending_acks.is_empty()
    }
}
