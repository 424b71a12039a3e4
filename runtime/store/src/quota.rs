//! Limits the objects to an amount that the node can load again.

use crate::error::InvalidWrite;
use crate::key::ObjectKey;
use crate::object::{Change, ChangeKind, Object};
use crate::rows::{LARGE_ROW, is_bulk_resource};

/// Copies of a small body that exist during recovery: from the database, from the journal, and the object.
const COPIES: u64 = 3;
/// Bytes of keys and indexes that each object needs.
const OVERHEAD: u64 = 1024;
/// Bytes that a store gets if it starts at or above its limit. Each start grants them again, so they fit only a few pods.
const HEADROOM: u64 = 128 << 10;

/// The memory that a start needs for the durable objects, in bytes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Quota {
    used: u64,
    /// The limit for writes of Secrets and ConfigMaps.
    bulk_limit: u64,
    /// The limit for other writes. It is higher, so that a full or oversized store can still replace its pods.
    limit: u64,
}

impl Quota {
    pub(crate) fn new(used: u64, max_bytes: u64) -> Self {
        Self { used, bulk_limit: max_bytes, limit: max_bytes.saturating_add(max_bytes / 4).max(used + HEADROOM) }
    }

    pub(crate) fn apply(&mut self, change: &Change) {
        let added = if change.kind == ChangeKind::Deleted { 0 } else { cost(&change.object) };
        self.used = (self.used + added).saturating_sub(change.previous.as_deref().map_or(0, cost));
    }

    /// Checks the growth since `before`, to which the object `key` has contributed.
    pub(crate) fn check(self, before: Self, key: &ObjectKey) -> Result<(), InvalidWrite> {
        let limit = if is_bulk_resource(key.resource()) { self.bulk_limit } else { self.limit };
        if self.used <= limit.max(before.used) {
            return Ok(());
        }

        let what = format!(
            "{key} does not fit into the store, which is limited by the node's memory; delete unused Secrets, \
             ConfigMaps or other objects. With it, the store"
        );
        let [size, limit] = [self.used, limit].map(|bytes| usize::try_from(bytes).unwrap_or(usize::MAX));
        Err(InvalidWrite::TooLarge { what, size, limit })
    }
}

/// Returns an object's share of the quota. A large body counts too, because a start on a failing disk holds it in memory.
pub(crate) fn cost(object: &Object) -> u64 {
    let is_large = object.body_len() >= LARGE_ROW && is_bulk_resource(object.key.resource());
    OVERHEAD + object.body_len() as u64 * if is_large { 1 } else { COPIES }
}
