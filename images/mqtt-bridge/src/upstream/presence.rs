//! Publishes the online state, without letting a denied status topic stop the other messages.

use std::time::Duration;

use mqtt_proto::v3::Publish;
use mqtt_proto::{Pid, QosPid};

use super::connection::{Connection, request_pid};
use crate::message::Message;

/// Number of unacknowledged attempts from which a new connection does not start with another.
const MAX_EAGER_ATTEMPTS: u32 = 3;
const INITIAL_DELAY: Duration = Duration::from_secs(5);
const MAX_DELAY: Duration = Duration::from_secs(3600);

pub(super) fn status_pid() -> Pid {
    request_pid(1)
}

pub(super) struct Presence {
    online: Option<Message>,
    attempts: u32,
    /// Time of the next attempt.
    pub(super) due: Duration,
}

impl Presence {
    pub(super) fn new(online: Option<Message>) -> Self {
        Self { online, attempts: 0, due: Duration::MAX }
    }

    pub(super) fn connected(&mut self, connection: &mut Connection, now: Duration) {
        if self.online.is_some() && self.attempts < MAX_EAGER_ATTEMPTS {
            self.due = now;
        }
        self.poll(connection, now);
    }

    pub(super) fn poll(&mut self, connection: &mut Connection, now: Duration) {
        let Some(online) = self.online.as_ref().filter(|_| now >= self.due) else { return };
        connection.wire.send(Publish { dup: self.attempts > 0, ..online.to_publish(QosPid::Level1(status_pid())) });
        self.due = now + (INITIAL_DELAY * (1 << self.attempts.min(10))).min(MAX_DELAY);
        self.attempts += 1;
    }

    pub(super) fn is_failing(&self) -> bool {
        self.attempts > MAX_EAGER_ATTEMPTS
    }

    pub(super) fn acknowledge(&mut self) {
        self.attempts = 0;
        self.due = Duration::MAX;
    }
}
