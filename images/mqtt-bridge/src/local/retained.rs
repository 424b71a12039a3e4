//! The retained messages for local subscribers.

use std::collections::BTreeMap;

use mqtt_proto::TopicName;

use super::session::{Delivery, MAX_BACKLOG};
use crate::message::{Message, matches};

#[derive(Default)]
pub(super) struct Retained {
    /// Each message from the broker has the fingerprint of its topic there, its source.
    by_topic: BTreeMap<TopicName, (Delivery, Option<u64>)>,
    bytes: usize,
}

impl Retained {
    /// Replaces the message of a topic, or removes it if the payload is empty. Increments `dropped` if it does not fit.
    pub(super) fn set(&mut self, delivery: &Delivery, source: Option<u64>, dropped: &mut u64) {
        let message = Message { retain: true, ..delivery.message.clone() };
        if let Some((old, _)) = self.by_topic.remove(&message.topic) {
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
        self.by_topic.insert(message.topic.clone(), (Delivery::new(message, delivery.qos), source));
    }

    /// Removes the messages from the broker whose source does not satisfy a condition.
    pub(super) fn keep_sources(&mut self, is_current: impl Fn(u64) -> bool) {
        self.by_topic.retain(|_, (_, source)| source.is_none_or(&is_current));
        self.bytes = self.entries().map(|(delivery, _)| delivery.message.footprint()).sum();
    }

    pub(super) fn get(&self, topic: &TopicName) -> Option<&Delivery> {
        self.by_topic.get(topic).map(|(delivery, _)| delivery)
    }

    pub(super) fn entries(&self) -> impl Iterator<Item = &(Delivery, Option<u64>)> {
        self.by_topic.values()
    }

    pub(super) fn matching(&self, filter: &str) -> impl Iterator<Item = &Delivery> {
        self.entries().map(|(delivery, _)| delivery).filter(move |delivery| matches(filter, &delivery.message.topic))
    }
}
