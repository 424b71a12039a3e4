//! Distinguishes a message that the broker refuses from a bad link, and from a broker that refuses everything.
//!
//! MQTT 3.1.1 has no negative acknowledgement: a broker closes the connection or does not respond. After a failure, the
//! oldest message is therefore the *suspect*, and is sent alone. If it keeps failing, every second connection first sends
//! a later message as a *control*. The suspect is refused once it has failed on connections that delivered the control.

use std::collections::VecDeque;

use mqtt_proto::TopicName;

use crate::queue::Record;

/// Number of failures before the first control.
const PLAIN_ATTEMPTS: u32 = 3;
/// Number of failures after a delivered control that prove a refusal.
const CONFIRMATIONS: u32 = 4;
const MAX_REFUSED_TOPICS: usize = 32;

/// The purpose of the messages that a connection sends.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Mode {
    /// Normal operation, with several messages in flight.
    Pipelined,
    Suspect,
    /// The message with this sequence number is sent out of order.
    Control(u64),
    SuspectAfterControl,
}

#[derive(Default)]
struct Suspect {
    sequence: u64,
    failures: u32,
    confirmations: u32,
    delivered_control: Option<u64>,
}

#[derive(Default)]
pub(super) struct RefusalDetector {
    suspect: Option<Suspect>,
    /// Topics whose last message was refused, with the size of that message.
    refused_topics: VecDeque<(TopicName, usize)>,
}

impl RefusalDetector {
    /// Returns the mode in which a connection starts. `end` is the end of the queue.
    pub(super) fn initial_mode(&self, end: u64, rng: &mut fastrand::Rng) -> Mode {
        let Some(suspect) = &self.suspect else { return Mode::Pipelined };
        let later = suspect.sequence + 1..end;

        match suspect.failures.checked_sub(PLAIN_ATTEMPTS).filter(|_| !later.is_empty()) {
            Some(0) => Mode::Control(later.start),
            Some(2) => Mode::Control(suspect.delivered_control.unwrap_or(end - 1)),
            Some(round) if round % 2 == 0 => Mode::Control(suspect.delivered_control.unwrap_or_else(|| rng.u64(later))),
            _ => Mode::Suspect,
        }
    }

    /// Records that the broker has acknowledged a message, and returns the connection's next mode.
    pub(super) fn delivered(&mut self, record: &Record, mode: Mode) -> Mode {
        self.refused_topics.retain(|(topic, _)| *topic != record.message.topic);

        if let (Mode::Control(_), Some(suspect)) = (mode, &mut self.suspect) {
            suspect.delivered_control = Some(record.sequence);
            return Mode::SuspectAfterControl;
        }
        self.suspect = None;
        Mode::Pipelined
    }

    /// Records that a connection has failed with no message in flight, which casts doubt on the earlier evidence.
    pub(super) fn link_failed(&mut self) {
        self.refused_topics.clear();
        if let Some(suspect) = &mut self.suspect {
            suspect.confirmations = 0;
        }
    }

    /// Records that a connection has failed with `record` as its oldest message. Returns whether that one is refused.
    pub(super) fn failed(&mut self, record: &Record, mode: Mode) -> bool {
        let is_control = matches!(mode, Mode::Control(_));
        let Some(suspect) = self.suspect.as_mut().filter(|suspect| is_control || suspect.sequence == record.sequence)
        else {
            self.suspect = Some(Suspect { sequence: record.sequence, ..Suspect::default() });
            return false;
        };

        suspect.failures += 1;
        if is_control {
            suspect.delivered_control = None;
            suspect.confirmations = 0;
            return false;
        }
        suspect.confirmations += u32::from(mode == Mode::SuspectAfterControl);

        // A much smaller message needs its own proof, because the earlier one may have been refused for its size.
        let message = &record.message;
        let is_known =
            self.refused_topics.iter().any(|(topic, size)| *topic == message.topic && message.size() >= size / 2);
        if !is_known {
            if suspect.confirmations < CONFIRMATIONS {
                return false;
            }
            self.refused_topics.truncate(MAX_REFUSED_TOPICS - 1);
            self.refused_topics.push_front((message.topic.clone(), message.size()));
        }

        self.suspect = None;
        true
    }
}
