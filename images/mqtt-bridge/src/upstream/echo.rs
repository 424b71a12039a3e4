//! Recognises the bridge's own messages when the broker sends them back. MQTT 3.1.1 has no "no local" option.

use std::collections::VecDeque;
use std::time::Duration;

use mqtt_proto::Pid;

use crate::message::Message;

const MAX_EXPECTED: usize = 4096;
/// Time after the acknowledgement, the previous echo or a reconnection from which an equal message is a new one.
const TIMEOUT: Duration = Duration::from_secs(10);

struct Expected {
    fingerprint: u64,
    pid: Pid,
    settled_at: Option<Duration>,
}

#[derive(Default)]
pub(super) struct Echoes {
    expected: VecDeque<Expected>,
    resumed_at: Duration,
}

impl Echoes {
    pub(super) fn expect(&mut self, message: &Message, pid: Pid) {
        if self.expected.len() >= MAX_EXPECTED {
            self.expected.pop_front();
        }
        self.expected.push_back(Expected { fingerprint: message.fingerprint(), pid, settled_at: None });
    }

    /// Starts the timeout of a message that is no longer in flight.
    pub(super) fn settle(&mut self, pid: Pid, now: Duration) {
        for expected in self.expected.iter_mut().filter(|expected| expected.pid == pid) {
            expected.settled_at.get_or_insert(now);
        }
    }

    /// Restarts the timeouts, because the broker's session has kept the echoes during an outage.
    pub(super) fn resume(&mut self, now: Duration) {
        self.resumed_at = now;
    }

    /// Forgets the echoes that should have arrived by now. The connection must be alive.
    pub(super) fn expire(&mut self, now: Duration) {
        self.expected
            .retain(|expected| expected.settled_at.is_none_or(|time| now < time.max(self.resumed_at) + TIMEOUT));
    }

    /// Returns whether a message from the broker is an echo, which is then no longer expected.
    pub(super) fn take(&mut self, message: &Message, now: Duration) -> bool {
        self.expire(now);
        let fingerprint = message.fingerprint();
        let Some(index) = self.expected.iter().position(|expected| expected.fingerprint == fingerprint) else {
            return false;
        };

        self.expected.remove(index);
        if index == 0 {
            self.resumed_at = now;
        }
        true
    }
}
