//! Detects filters that forward nothing while the clients' messages are discarded.
//!
//! Either fact alone is normal: a bridge may forward only rare alarms, and a local topic may lack a subscriber.

use std::time::Duration;

use mqtt_proto::TopicName;

/// Time for a subscriber or a forwarded message to follow. It ends within the node's comparison of two versions.
const GRACE: Duration = Duration::from_secs(2);
/// Time after which a stray message is forgotten.
const MEMORY: Duration = Duration::from_secs(3600);

#[derive(Default)]
pub(crate) enum Forwarding {
    /// No message has matched the filters, and none is being discarded.
    #[default]
    Unproven,
    /// No message has matched the filters. `topic` is that of the latest discarded one.
    Discarding { topic: TopicName, since: Duration, latest: Duration },
    /// A message has matched the filters since the start.
    Proven,
}

impl Forwarding {
    /// Records a message that is not forwarded, not retained and has no subscriber.
    pub(super) fn discarded(&mut self, topic: &TopicName, now: Duration) {
        let since = match self {
            Self::Unproven => now,
            Self::Discarding { since, .. } => *since,
            Self::Proven => return,
        };
        *self = Self::Discarding { topic: topic.clone(), since, latest: now };
    }

    /// Returns whether the discarded messages have ended, or have found a subscriber.
    pub(super) fn is_resolved(&self, has_subscriber: impl Fn(&str) -> bool, now: Duration) -> bool {
        matches!(self, Self::Discarding { topic, latest, .. } if now >= *latest + MEMORY || has_subscriber(topic))
    }

    /// Returns a discarded topic if the filters seem to be wrong.
    pub(crate) fn unmatched(&self, now: Duration) -> Option<&str> {
        match self {
            Self::Discarding { topic, since, .. } if now >= *since + GRACE => Some(topic),
            _ => None,
        }
    }

    pub(super) fn next_timer(&self, now: Duration) -> Duration {
        match self {
            Self::Discarding { since, .. } if now < *since + GRACE => *since + GRACE,
            Self::Discarding { latest, .. } => *latest + MEMORY,
            Self::Unproven | Self::Proven => Duration::MAX,
        }
    }
}
