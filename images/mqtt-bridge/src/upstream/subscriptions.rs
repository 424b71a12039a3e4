//! The subscriptions at the broker. Repeating them also makes the broker send its retained messages again.

use std::time::Duration;

use husk_guest::error;
use mqtt_proto::v3::{Suback, Subscribe, SubscribeReturnCode, Unsubscribe};
use mqtt_proto::{QoS, TopicFilter};

use super::connection::{Connection, request_pid};
use crate::local::Server;

/// Number of filters in one request. AWS IoT Core closes the connection if there are more.
const MAX_FILTERS: usize = 8;
/// Numbers of the first requests of each kind.
const FIRST_UNSUBSCRIBE: usize = 2;
const FIRST_SUBSCRIBE: usize = 100;
/// Silence after which the broker has sent all retained messages. MQTT does not mark their end.
const SETTLE_TIME: Duration = Duration::from_secs(5);

#[derive(Clone, Copy)]
enum Refresh {
    Idle,
    /// This many requests have no response yet.
    Requested(usize),
    /// More retained messages may arrive until this time.
    Settling(Duration),
    /// The response to the ping with this number proves that the silence was not the link's.
    Confirming(u64),
}

pub(super) struct Subscriptions {
    filters: Vec<TopicFilter>,
    /// Filters of earlier configurations, which the broker's session may still have.
    obsolete: Vec<TopicFilter>,
    refresh: Refresh,
    pub(super) is_denied: bool,
}

impl Subscriptions {
    pub(super) fn new(filters: Vec<TopicFilter>, obsolete: Vec<TopicFilter>) -> Self {
        Self { filters, obsolete, refresh: Refresh::Idle, is_denied: false }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.filters.is_empty()
    }

    pub(super) fn subscribe(&mut self, connection: &mut Connection, local: &mut Server, now: Duration) {
        local.refresh_started(now);
        self.is_denied = false;

        for (index, chunk) in self.filters.chunks(MAX_FILTERS).enumerate() {
            let topics = chunk.iter().map(|filter| (filter.clone(), QoS::Level1)).collect();
            connection.wire.send(Subscribe::new(request_pid(FIRST_SUBSCRIBE + index), topics));
            self.refresh = Refresh::Requested(index + 1);
        }
    }

    /// Makes one attempt only, because a broker may close the connection over a filter that it now forbids.
    pub(super) fn remove_obsolete(&mut self, connection: &mut Connection) {
        for (index, chunk) in std::mem::take(&mut self.obsolete).chunks(MAX_FILTERS).enumerate() {
            connection.wire.send(Unsubscribe::new(request_pid(FIRST_UNSUBSCRIBE + index), chunk.to_vec()));
        }
    }

    pub(super) fn acknowledge(&mut self, suback: &Suback, now: Duration) {
        self.refresh = match self.refresh {
            Refresh::Requested(1) => Refresh::Settling(now + SETTLE_TIME),
            Refresh::Requested(count) => Refresh::Requested(count - 1),
            other => other,
        };

        let mut chunks = self.filters.chunks(MAX_FILTERS).zip(FIRST_SUBSCRIBE..);
        let Some((chunk, _)) = chunks.find(|(_, number)| request_pid(*number) == suback.pid) else { return };
        for (filter, _) in chunk.iter().zip(&suback.topics).filter(|(_, code)| **code == SubscribeReturnCode::Failure) {
            error!("the broker denied the subscription to {filter}; allow it there, or remove it from MQTT_SUBSCRIBE");
            self.is_denied = true;
        }
    }

    /// Extends the wait for retained messages, which may be behind the one that has arrived.
    pub(super) fn received(&mut self, now: Duration) {
        if let Refresh::Settling(_) | Refresh::Confirming(_) = self.refresh {
            self.refresh = Refresh::Settling(now + SETTLE_TIME);
        }
    }

    pub(super) fn poll(&mut self, connection: &mut Connection, local: &mut Server, now: Duration) {
        match self.refresh {
            Refresh::Requested(_) => {}
            _ if local.refresh_due() <= now => self.subscribe(connection, local, now),
            // The broker may be waiting for acknowledgements before it sends more.
            Refresh::Settling(end) if now >= end && connection.has_pending_acks() => self.received(now),
            Refresh::Settling(end) if now >= end => {
                connection.ping(now);
                self.refresh = Refresh::Confirming(connection.pings);
            }
            Refresh::Confirming(ping) if connection.ping_responses >= ping => {
                self.refresh = Refresh::Idle;
                if self.is_denied { local.refresh_failed() } else { local.refresh_finished() }
            }
            _ => {}
        }
    }

    pub(super) fn next_timer(&self, local: &Server) -> Duration {
        match self.refresh {
            Refresh::Requested(_) => Duration::MAX,
            Refresh::Settling(end) => end.min(local.refresh_due()),
            Refresh::Idle | Refresh::Confirming(_) => local.refresh_due(),
        }
    }
}
