//! One version of an object in a chunk, with the phrases that all events have in common abbreviated.

use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};

use crate::storage::Object;

/// Size of a chunk in bytes. It is freed with the last record in it.
const CHUNK: usize = 8 << 10;
/// Size in bytes of the numbers at the start of a record.
const PREFIX: usize = 16;

/// The phrases that are stored as their index. Compact JSON has no bytes below 32, so there may be that many. Each
/// starts with a quote, and the first that matches is used.
const PHRASES: [&str; 21] = [
    r#""apiVersion":"v1","count":"#,
    r#""firstTimestamp":""#,
    r#"","involvedObject":{"apiVersion":""#,
    r#"","fieldPath":"spec.containers{"#,
    r#"","kind":"Pod","name":""#,
    r#"","namespace":"default"#,
    r#"","namespace":""#,
    r#"","resourceVersion":""#,
    r#"","uid":""#,
    r#""},"kind":"Event","lastTimestamp":""#,
    r#"","message":""#,
    r#"","metadata":{"creationTimestamp":""#,
    r#"","name":""#,
    r#""},"reason":""#,
    r#"","reportingComponent":"kubelet","reportingInstance":""#,
    r#"","reportingComponent":""#,
    r#"","reportingInstance":""#,
    r#"","source":{"component":"kubelet","host":""#,
    r#"","source":{"component":""#,
    r#""},"type":"Normal"}"#,
    r#""},"type":"Warning"}"#,
];

/// The revision, the lengths of the JSON and of the key, the key, and the abbreviated JSON.
#[derive(Clone, Debug)]
pub(super) struct Record(Bytes);

impl Record {
    /// Appends a record to `chunk`, which is the unused end of the latest chunk.
    pub(super) fn new(chunk: &mut BytesMut, revision: u64, key: &[u8], json: &[u8]) -> Self {
        let longest = PREFIX + key.len() + json.len();
        if chunk.capacity() < longest {
            *chunk = BytesMut::with_capacity(longest.max(CHUNK));
        }
        chunk.put_u64(revision);
        chunk.put_u32(json.len() as u32);
        chunk.put_u32(key.len() as u32);
        chunk.put_slice(key);

        let mut rest = json;
        while let Some(quote) = rest.iter().position(|byte| *byte == b'"') {
            let phrase = PHRASES.iter().position(|phrase| rest[quote..].starts_with(phrase.as_bytes()));
            chunk.put_slice(&rest[..quote]);
            chunk.put_u8(phrase.map_or(b'"', |index| index as u8));
            rest = &rest[quote + phrase.map_or(1, |index| PHRASES[index].len())..];
        }

        chunk.put_slice(rest);
        Self(chunk.split().freeze())
    }

    pub(super) fn revision(&self) -> u64 {
        (&self.0[..8]).get_u64()
    }

    /// Returns the length of the JSON without abbreviations.
    pub(super) fn json_bytes(&self) -> usize {
        (&self.0[8..]).get_u32() as usize
    }

    /// Returns whether the object is an event of the type `Warning`, which ends with the last phrase.
    pub(super) fn is_warning(&self) -> bool {
        self.0.ends_with(&[PHRASES.len() as u8 - 1])
    }

    pub(super) fn key(&self) -> &[u8] {
        &self.0[PREFIX..][..(&self.0[12..]).get_u32() as usize]
    }

    pub(super) fn object(&self) -> Object {
        let mut json = Vec::with_capacity(self.json_bytes());
        let mut rest = &self.0[PREFIX + self.key().len()..];
        while let Some(at) = rest.iter().position(|byte| usize::from(*byte) < PHRASES.len()) {
            json.extend_from_slice(&rest[..at]);
            json.extend_from_slice(PHRASES[usize::from(rest[at])].as_bytes());
            rest = &rest[at + 1..];
        }

        json.extend_from_slice(rest);
        Object::from_canonical(json.into(), self.revision())
    }
}

#[cfg(test)]
mod tests {
    use husk_core::event::EventKind;
    use serde_json::json;

    use super::*;
    use crate::resources::EVENTS;
    use crate::{Involved, Memory, NAMESPACES, Objects};

    #[tokio::test]
    async fn pod_event_is_canonical_and_takes_half_its_json() {
        let objects = Objects::new(std::sync::Arc::new(Memory::default()));
        objects.insert(&NAMESPACES.key("", "default"), json!({})).await.expect("stored");
        let uid = uuid::Uuid::nil().to_string();
        let pod = json!({"metadata": {"name": "web-1", "namespace": "default", "resourceVersion": "5", "uid": uid}});
        let message = r#"Started "web","name":""#;
        let recorded = objects.record_occurrence(Involved::Pod(&pod), "node", EventKind::Normal, "Started", message);
        recorded.await.expect("recorded");

        let event = objects.read_all(&EVENTS.scope(None)).await.expect("readable").remove(0);
        assert_eq!(event.field("message").as_str(), Some(message));
        assert_eq!(event.to_json(), event.to_value().to_string().into_bytes());

        let record = Record::new(&mut BytesMut::new(), event.revision(), b"", event.body_bytes());
        assert_eq!(record.object(), event);
        assert!(2 * record.0.len() < record.json_bytes(), "{record:?}");
    }
}
