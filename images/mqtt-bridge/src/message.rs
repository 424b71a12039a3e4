//! Application messages and topic filters.

use bytes::Bytes;
use mqtt_proto::v3::Publish;
use mqtt_proto::{QosPid, TopicFilter, TopicName};

/// Approximate memory that a buffered message needs besides its topic and payload.
const OVERHEAD: usize = 96;

/// An application message. Clones share the topic and the payload.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Message {
    pub(crate) topic: TopicName,
    pub(crate) payload: Bytes,
    pub(crate) retain: bool,
}

impl Message {
    /// Returns the length of the topic and the payload.
    pub(crate) fn size(&self) -> usize {
        self.topic.len() + self.payload.len()
    }

    /// Returns the bytes that the message counts towards a memory limit.
    pub(crate) fn footprint(&self) -> usize {
        self.size() + OVERHEAD
    }

    /// Returns a hash of the topic and the payload.
    pub(crate) fn fingerprint(&self) -> u64 {
        fingerprint(self.topic.as_bytes().iter().chain(&[0]).chain(&self.payload))
    }

    pub(crate) fn to_publish(&self, qos_pid: QosPid) -> Publish {
        Publish { retain: self.retain, ..Publish::new(qos_pid, self.topic.clone(), self.payload.clone()) }
    }
}

impl From<Publish> for Message {
    fn from(publish: Publish) -> Self {
        Self { topic: publish.topic_name, payload: publish.payload, retain: publish.retain }
    }
}

/// Returns the 64-bit FNV-1a hash. The results are stored, so the function must not change.
pub(crate) fn fingerprint<'a>(bytes: impl IntoIterator<Item = &'a u8>) -> u64 {
    bytes.into_iter().fold(0xcbf2_9ce4_8422_2325, |hash, byte| (hash ^ u64::from(*byte)).wrapping_mul(0x100_0000_01b3))
}

/// Returns whether every broker has to accept the characters of a topic name (MQTT 3.1.1, section 1.5.3).
pub(crate) fn is_portable_topic(topic: &str) -> bool {
    let is_noncharacter = |c: char| matches!(c, '\u{fdd0}'..='\u{fdef}') || u32::from(c) & 0xfffe == 0xfffe;
    !topic.is_empty() && !topic.contains(|c: char| c.is_control() || is_noncharacter(c))
}

/// Returns whether the bridge can match a filter. The codec also accepts shared subscriptions, and levels such as `+a`.
pub(crate) fn is_supported_filter(filter: &TopicFilter) -> bool {
    !filter.is_shared() && filter.split('/').all(|level| level == "+" || !level.contains('+'))
}

/// Returns whether a filter matches a topic name. If `topic` is a filter too, returns whether some name matches both.
pub(crate) fn matches(filter: &str, topic: &str) -> bool {
    let excludes = |wildcard: &str, system: &str| wildcard.starts_with(['#', '+']) && system.starts_with('$');
    if excludes(filter, topic) || excludes(topic, filter) {
        return false;
    }

    let mut filter = filter.split('/');
    let mut topic = topic.split('/');
    loop {
        match (filter.next(), topic.next()) {
            (Some("#"), _) | (_, Some("#")) | (None, None) => return true,
            (Some(left), Some(right)) if left == right || left == "+" || right == "+" => {}
            _ => return false,
        }
    }
}

pub(crate) fn matches_any(filters: &[TopicFilter], topic: &str) -> bool {
    filters.iter().any(|filter| matches(filter, topic))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wildcards_match_whole_levels() {
        for (filter, topic) in [("a/#", "a"), ("#", "ü/b"), ("+/+", "/a"), ("$a/#", "$a/b"), ("a/+", "+/b")] {
            assert!(matches(filter, topic), "{filter} {topic}");
        }
        for (filter, topic) in [("a/+", "a"), ("+", "/a"), ("#", "$a"), ("a", "A"), ("a", "a/"), ("a/#", "b/#")] {
            assert!(!matches(filter, topic), "{filter} {topic}");
        }
    }
}
