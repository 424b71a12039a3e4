//! The messages that the broker has not acknowledged yet.

use std::collections::VecDeque;

use mqttbytes::v4::Publish;

/// Maximum number of messages in flight.
const WINDOW: usize = 64;

/// Number of messages in flight from which they may use only half of the capacity. The rest is for new messages.
const MIN_WINDOW: usize = 4;

/// Bytes that a message needs in addition to its topic and payload.
const OVERHEAD: usize = 96;

/// A bounded queue of messages.
#[derive(Default)]
pub struct Buffer {
    /// The messages, oldest first. The first `in_flight` have been sent on the current connection.
    messages: VecDeque<Publish>,
    in_flight: usize,
    /// Index behind the last urgent message.
    urgent_end: usize,
    capacity: usize,
    packet_id: u16,
    /// Size of the queued messages.
    pub bytes: usize,
    /// Number of messages that the broker has acknowledged.
    pub acknowledged: u64,
    /// Number of messages that did not fit.
    pub dropped: u64,
}

impl Buffer {
    pub(super) fn new(capacity: usize) -> Self {
        Self { capacity, ..Self::default() }
    }

    /// Returns whether the broker has acknowledged every message that was not dropped.
    pub fn is_empty(&self) -> bool {
        self.messages.is_empty()
    }

    /// Returns the number of queued messages.
    pub fn len(&self) -> usize {
        self.messages.len()
    }

    pub(super) fn has_in_flight(&self) -> bool {
        self.in_flight > 0
    }

    /// Returns the payload of the first unacknowledged message.
    pub fn oldest(&self) -> Option<&[u8]> {
        self.messages.front().map(|message| &message.payload[..])
    }

    pub(super) fn push(&mut self, message: Publish) {
        self.insert(self.len(), message);
    }

    /// Adds a message ahead of the unsent ones that are not urgent.
    pub(super) fn push_urgent(&mut self, message: Publish) {
        let index = self.urgent_end.max(self.in_flight);
        self.urgent_end = index + usize::from(size(&message) <= self.capacity);
        self.insert(index, message);
    }

    /// Inserts a message. While the capacity is exceeded, drops the oldest unsent message, and urgent ones last.
    ///
    /// A message from an earlier connection stays, because it may have arrived and then must not count as dropped.
    fn insert(&mut self, index: usize, message: Publish) {
        if size(&message) > self.capacity {
            self.dropped += 1;
            return;
        }

        self.bytes += size(&message);
        self.messages.insert(index, message);
        while self.bytes > self.capacity
            && let Some(oldest) =
                (self.urgent_end..self.len()).chain(0..self.urgent_end).find(|&at| self.messages[at].pkid == 0)
        {
            self.remove(oldest);
            self.dropped += 1;
        }
    }

    fn remove(&mut self, index: usize) -> Option<Publish> {
        let message = self.messages.remove(index)?;
        self.bytes -= size(&message);
        self.in_flight -= usize::from(index < self.in_flight);
        self.urgent_end -= usize::from(index < self.urgent_end);
        Some(message)
    }

    /// Returns the next message to send, unless the window is full.
    pub(super) fn next_unsent(&mut self) -> Option<&Publish> {
        if self.in_flight == WINDOW.min(self.len()) {
            return None;
        }

        let bytes: usize = self.messages.range(..=self.in_flight).map(size).sum();
        if self.in_flight >= MIN_WINDOW && bytes > self.capacity / 2 {
            return None;
        }

        // 0 is not a valid packet ID, and the highest one belongs to the subscription.
        loop {
            self.packet_id = self.packet_id % (super::SUBSCRIBE_ID - 1) + 1;
            if self.position(self.packet_id).is_none() {
                break;
            }
        }

        let message = &mut self.messages[self.in_flight];
        message.pkid = self.packet_id;
        self.in_flight += 1;
        Some(message)
    }

    pub(super) fn acknowledge(&mut self, packet_id: u16) {
        if self.position(packet_id).and_then(|index| self.remove(index)).is_some() {
            self.acknowledged += 1;
        }
    }

    /// Marks all messages as unsent.
    pub(super) fn rewind(&mut self) {
        self.in_flight = 0;
    }

    fn position(&self, packet_id: u16) -> Option<usize> {
        self.messages.iter().take(self.in_flight).position(|message| message.pkid == packet_id)
    }
}

fn size(message: &Publish) -> usize {
    message.topic.len() + message.payload.len() + OVERHEAD
}
