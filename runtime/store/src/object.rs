//! Stored API objects.

use std::sync::Arc;

use ring::digest::SHA256;
use serde::{Deserialize, Serialize};

use crate::key::ObjectKey;
use crate::value::digest;

/// Format version of an object in plain text. The module `cipher` defines version 2.
const VERSION: u8 = 1;

/// The first bytes of a stub. They are not JSON, so a reader that forgets to load a Secret cannot take it for empty.
const STUB: &[u8] = b"\0husk: the body is on disk\0";

/// An API object. The store treats its JSON as opaque bytes.
///
/// `status` is stored separately and only in memory. Husk reconstructs it from the pod records after a restart, so a
/// status that changes every second causes no flash wear. The separation also prevents writers of the spec and of the
/// status from overwriting each other.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Object {
    /// Key of the object.
    pub key: ObjectKey,
    /// `metadata.uid`.
    pub uid: Arc<str>,
    /// `metadata.resourceVersion`: the store's version at the object's last change. Insert it when sending the object,
    /// because the body has an outdated one or none.
    pub version: u64,
    /// The object's JSON without `status`.
    pub body: Arc<[u8]>,
    /// The JSON of the status, or `None` if it has not been set since the agent started.
    pub status: Option<Arc<[u8]>>,
}

impl Object {
    /// Returns the part of the body that is in memory, if `body` is only a stub. `Store::load` returns the whole body.
    pub fn summary(&self) -> Option<&[u8]> {
        self.stub().map(|stub| stub.summary)
    }

    /// Returns the length of the whole body.
    pub fn body_len(&self) -> usize {
        self.stub().map_or(self.body.len(), |stub| stub.len)
    }

    /// Returns whether the whole body equals `body`, without reading the disk.
    pub fn has_body(&self, body: &[u8]) -> bool {
        match self.stub() {
            Some(stub) => stub.len == body.len() && stub.sha256 == ring::digest::digest(&SHA256, body).as_ref(),
            None => *self.body == *body,
        }
    }

    /// Returns the [`digest`] of the whole body.
    pub(crate) fn body_digest(&self) -> u64 {
        self.stub().map_or_else(|| digest(&self.body), |stub| stub.digest)
    }

    /// Returns a stub for the body, which must be whole.
    pub(crate) fn to_stub(&self, summary: &[u8]) -> Arc<[u8]> {
        let sha256 = ring::digest::digest(&SHA256, &self.body);
        let stub = Stub { len: self.body.len(), digest: digest(&self.body), sha256: sha256.as_ref(), summary };
        // Encoding into a vector cannot fail.
        postcard::to_extend(&stub, STUB.to_vec()).unwrap_or_default().into()
    }

    fn stub(&self) -> Option<Stub<'_>> {
        postcard::from_bytes(self.body.strip_prefix(STUB)?).ok()
    }

    /// Returns the approximate memory usage in bytes, with the whole body.
    pub(crate) fn weight(&self) -> usize {
        self.body_len() + self.status.as_ref().map_or(0, |status| status.len()) + 128
    }

    pub(crate) fn to_bytes(&self) -> Vec<u8> {
        // These are the fields of `Stored`. serde would copy the body one byte at a time.
        let start = (self.version, &*self.uid, self.body.len());
        // Encoding fails only for sequences of unknown length or a full buffer. There are no such sequences, and a
        // vector grows.
        let mut bytes = postcard::to_extend(&start, Vec::from([VERSION])).unwrap_or_default();
        bytes.extend_from_slice(&self.body);
        bytes
    }

    pub(crate) fn from_bytes(key: ObjectKey, bytes: &[u8]) -> Option<Self> {
        let (&VERSION, rest) = bytes.split_first()? else { return None };
        let stored: Stored<'_> = postcard::from_bytes(rest).ok()?;
        Some(Self { key, uid: stored.uid.into(), version: stored.version, body: stored.body.into(), status: None })
    }
}

#[derive(Deserialize)]
struct Stored<'a> {
    version: u64,
    uid: &'a str,
    body: &'a [u8],
}

/// Describes a body that is on disk. A stub itself is never written.
#[derive(Serialize, Deserialize)]
struct Stub<'a> {
    len: usize,
    digest: u64,
    sha256: &'a [u8],
    summary: &'a [u8],
}

/// The kind of a change to an object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ChangeKind {
    /// The object was created.
    Added,
    /// The object's body or status changed.
    Modified,
    /// The object was deleted.
    Deleted,
}

/// A change to an object, as delivered to watches.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Change {
    /// The kind of change.
    pub kind: ChangeKind,
    /// The object after the change. For a deletion, its last state with the version of the deletion.
    pub object: Arc<Object>,
    /// The object before the change. A watch with a selector needs it to send `DELETED` when an object stops matching.
    pub previous: Option<Arc<Object>>,
}

impl Change {
    /// Returns the store's version after the change.
    pub fn version(&self) -> u64 {
        self.object.version
    }
}
