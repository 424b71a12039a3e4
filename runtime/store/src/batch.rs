//! A batch of writes that is committed as one transaction.

use crate::key::ObjectKey;

/// Precondition on an object for a write to succeed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Expect {
    /// No precondition.
    Any,
    /// The object must not exist (create).
    Absent,
    /// The object must exist, in any version (update).
    Present,
    /// The object must exist in this version (compare and swap).
    Version(u64),
}

#[derive(Clone, Debug)]
pub(crate) enum Write {
    Put { key: ObjectKey, uid: String, body: Vec<u8>, status: Option<Vec<u8>>, expect: Expect },
    Status { key: ObjectKey, status: Vec<u8>, expect: Expect },
    Delete { key: ObjectKey, expect: Expect },
    Record { uid: String, bytes: Vec<u8> },
    Forget { uid: String },
    Fact { name: String, value: Option<Vec<u8>> },
}

/// Writes that are applied atomically and in order. Each sees the effects of the earlier ones.
#[derive(Clone, Debug, Default)]
pub struct Batch {
    pub(crate) writes: Vec<Write>,
    pub(crate) is_essential: bool,
    pub(crate) is_deferred: bool,
}

impl Batch {
    /// Creates an empty batch.
    pub fn new() -> Self {
        Self::default()
    }

    /// Creates or replaces an object's body. Its status is kept unless the UID differs.
    pub fn put(self, key: ObjectKey, uid: &str, body: Vec<u8>, expect: Expect) -> Self {
        self.with(Write::Put { key, uid: uid.to_owned(), body, status: None, expect })
    }

    /// Creates or replaces an object's body and its status, as one change with one version.
    pub fn put_with_status(self, key: ObjectKey, uid: &str, body: Vec<u8>, status: Vec<u8>, expect: Expect) -> Self {
        self.with(Write::Put { key, uid: uid.to_owned(), body, status: Some(status), expect })
    }

    /// Replaces an object's status, in memory. The object must exist, regardless of `expect`.
    pub fn status(self, key: ObjectKey, status: Vec<u8>, expect: Expect) -> Self {
        self.with(Write::Status { key, status, expect })
    }

    /// Deletes an object. With [`Expect::Any`], a missing object is not a conflict.
    pub fn delete(self, key: ObjectKey, expect: Expect) -> Self {
        self.with(Write::Delete { key, expect })
    }

    /// Stores a pod's record.
    pub fn record(self, uid: &str, bytes: Vec<u8>) -> Self {
        self.with(Write::Record { uid: uid.to_owned(), bytes })
    }

    /// Deletes a pod's record.
    pub fn forget(self, uid: &str) -> Self {
        self.with(Write::Forget { uid: uid.to_owned() })
    }

    /// Stores a fact: a named metadata entry of the node. Its name must not begin with `store.`.
    pub fn fact(self, name: &str, value: Vec<u8>) -> Self {
        self.with(Write::Fact { name: name.to_owned(), value: Some(value) })
    }

    /// Deletes a node metadata entry.
    pub fn drop_fact(self, name: &str) -> Self {
        self.with(Write::Fact { name: name.to_owned(), value: None })
    }

    /// Marks a batch that has to succeed on a full disk, such as a deletion. It may use the reserved space. If that is
    /// not enough, it takes effect in memory and becomes durable with the next transaction that succeeds.
    pub fn essential(self) -> Self {
        Self { is_essential: true, ..self }
    }

    /// Marks a batch of object writes that its author would repeat after a crash. It may take effect in memory, and
    /// become durable with the next transaction. No later write is ever durable without it.
    pub fn deferred(self) -> Self {
        Self { is_deferred: true, ..self }
    }

    /// Returns whether the batch has no writes.
    pub fn is_empty(&self) -> bool {
        self.writes.is_empty()
    }

    fn with(mut self, write: Write) -> Self {
        self.writes.push(write);
        self
    }
}
