//! Stored API objects.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::key::ObjectKey;

/// Format version of an object in plain text. The module `cipher` defines version 2.
const VERSION: u8 = 1;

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
    /// Returns the approximate memory usage in bytes.
    pub(crate) fn weight(&self) -> usize {
        self.body.len() + self.status.as_ref().map_or(0, |status| status.len()) + 128
    }

    pub(crate) fn to_bytes(&self) -> Vec<u8> {
        let stored = Stored { version: self.version, uid: &self.uid, body: &self.body };
        // Encoding fails only for sequences of unknown length or a full buffer. There are no such sequences, and a
        // vector grows.
        postcard::to_extend(&stored, Vec::from([VERSION])).unwrap_or_default()
    }

    pub(crate) fn from_bytes(key: ObjectKey, bytes: &[u8]) -> Option<Self> {
        let (&VERSION, rest) = bytes.split_first()? else { return None };
        let stored: Stored<'_> = postcard::from_bytes(rest).ok()?;
        Some(Self { key, uid: stored.uid.into(), version: stored.version, body: stored.body.into(), status: None })
    }
}

#[derive(Serialize, Deserialize)]
struct Stored<'a> {
    version: u64,
    uid: &'a str,
    body: &'a [u8],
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
