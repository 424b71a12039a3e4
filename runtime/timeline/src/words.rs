//! Compact serialization of common reasons and condition types as one-byte indices.

use husk_core::reasons as known;
use husk_core::status::CowStr;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// Common reasons and condition types. Saved timelines contain the indices, so new strings go at the end.
const COMMON_STRINGS: &[&str] = &[
    known::POD_SCHEDULED,
    known::POD_READY_TO_START_CONTAINERS,
    known::INITIALIZED,
    known::CONTAINERS_READY,
    known::READY,
    known::CONTAINERS_NOT_READY,
    known::CONTAINERS_NOT_INITIALIZED,
    known::READINESS_GATES_NOT_READY,
    known::POD_COMPLETED,
    known::POD_FAILED,
    known::CONTAINER_CREATING,
    known::POD_INITIALIZING,
    known::CRASH_LOOP_BACK_OFF,
    known::ERR_IMAGE_PULL,
    known::IMAGE_PULL_BACK_OFF,
    known::COMPLETED,
    known::ERROR,
    known::OOM_KILLED,
    known::AGENT_RESTARTED,
    known::NODE_REBOOTED,
    "Scheduled",
    "Pulling",
    "Pulled",
    "Created",
    "Started",
    "Killing",
    "BackOff",
    "Failed",
    "Unhealthy",
    "ProbeWarning",
    "FailedMount",
];

#[derive(Serialize, Deserialize)]
enum Written<'a> {
    Known(u8),
    Other(#[serde(borrow)] &'a str),
}

/// Serializes a string as its index if it has one, for `#[serde(with = "words")]`.
pub(crate) fn serialize<S: Serializer>(word: &CowStr, serializer: S) -> Result<S::Ok, S::Error> {
    let known = COMMON_STRINGS.iter().position(|known| known == word).and_then(|index| u8::try_from(index).ok());
    known.map_or(Written::Other(word), Written::Known).serialize(serializer)
}

/// Deserializes an index or a string, for `#[serde(with = "words")]`.
pub(crate) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<CowStr, D::Error> {
    Ok(match Written::deserialize(deserializer)? {
        Written::Known(index) => COMMON_STRINGS.get(usize::from(index)).copied().unwrap_or_default().into(),
        Written::Other(word) => word.to_owned().into(),
    })
}
