//! The retained messages for local subscribers.

use std::collections::BTreeMap;

use mqtt_proto::TopicName;

use super::session::{Delivery, MAX_BACKLOG};
use crate::message::{Message, matches};

#[derive(Default)]
pub(super) struct Retained {
    by_topic: BTreeMap<TopicName, Delivery>,
    bytes: usize,
}

impl Retained {
    /// Replaces the message of a topic, or removes it if the payload is empty. Increments `dropped` if it does not fit.
    pub(super) fn set(&mut self, delivery: &Delivery, dropped: &mut u64) {
        let message = Message { retain: true, ..delivery.message.clone() };
        if let Some(old) = self.by_topic.remove(&message.topic) {
            self.bytes -= old.message.footprint();
        }
        if message.payload.is_empty() {
            return;
        }

        // With this limit, a new session has room for all retained messages.
        if self.bytes + message.footprint() > MAX_BACKLOG {
            *dropped += 1;
            return;
        }

        self.bytes += message.footprint();
        self.by_topic.insert(message.topic.clone(), Delivery { message, qos: delivery.qos, guard: None });
    }

    pub(super) fn get(&self, topic: &TopicName) -> Option<&Message> {
        self.by_topic.get(topic).map(|delivery| &delivery.message)
    }

    pub(super) fn matching(&self, filter: &str) -> impl Iterator<Item = &Delivery> {
        self.by_topic.values().filter(move |delivery| matches(filter, &delivery.message.topic))
    }
}
