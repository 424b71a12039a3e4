//! Rows in their stored encoding, which the journal and the database share. Secrets are already encrypted in it.

use std::collections::BTreeMap;
use std::io;

use serde::{Deserialize, Serialize};

use crate::value::{Value, digest};

/// Name of the metadata entry that holds the highest reserved version.
pub(crate) const RESERVED_FACT: &str = "store.reserved";

/// Size in bytes from which a Secret or a ConfigMap counts as large.
pub(crate) const LARGE_ROW: usize = 8 << 10;
/// Total size in bytes up to which large rows also stay in memory and in the database.
pub(crate) const MAX_CACHED: usize = 1 << 20;

/// A table of the store. The order of the variants is part of the journal's format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum Table {
    Objects,
    Records,
    Facts,
}

impl Table {
    pub(crate) const ALL: [Self; 3] = [Self::Objects, Self::Records, Self::Facts];
}

/// Selects the values that stay in memory when a file is read.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Detail {
    Whole,
    SmallValues,
    Digests,
}

impl Detail {
    pub(crate) fn keeps(self, key: &RowKey, len: usize) -> bool {
        match self {
            Self::Whole => true,
            Self::SmallValues => !key.is_large(len),
            Self::Digests => false,
        }
    }
}

/// The table and the name of a row.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct RowKey(pub(crate) Table, pub(crate) String);

/// A row to write, or to delete if the value is `None`.
pub(crate) type Edit = (RowKey, Option<Vec<u8>>);

/// The whole contents of a store.
pub(crate) type Rows = BTreeMap<RowKey, Value>;

impl RowKey {
    pub(crate) fn fact(name: &str) -> Self {
        Self(Table::Facts, name.to_owned())
    }

    /// Returns whether a value of this length may stay on disk.
    pub(crate) fn is_large(&self, len: usize) -> bool {
        len >= LARGE_ROW && self.0 == Table::Objects && self.1.split('\0').next().is_some_and(is_bulk_resource)
    }

    pub(crate) fn digest(&self) -> u64 {
        digest(&[&[self.0 as u8], self.1.as_bytes()].concat())
    }
}

/// Returns whether the large objects of a resource may stay on disk.
pub(crate) fn is_bulk_resource(resource: &str) -> bool {
    matches!(resource, "secrets" | "configmaps")
}

/// Decodes the value of a numeric fact.
pub(crate) fn to_number(bytes: &[u8]) -> Option<u64> {
    Some(u64::from_le_bytes(bytes.try_into().ok()?))
}

/// Returns a numeric fact.
pub(crate) fn number(rows: &Rows, name: &str) -> Option<u64> {
    to_number(rows.get(&RowKey::fact(name))?.inline()?)
}

/// Returns the edits that turn `old` into `new`. It reads one value at a time.
pub(crate) fn difference(old: &Rows, new: &Rows) -> impl Iterator<Item = io::Result<Edit>> {
    let removed = old.keys().filter(|key| !new.contains_key(*key)).map(|key| Ok((key.clone(), None)));
    let changed = new.iter().filter(|(key, value)| old.get(*key).map(Value::digest) != Some(value.digest()));
    removed.chain(changed.map(|(key, value)| Ok((key.clone(), Some(value.read().map_err(io::Error::other)?)))))
}
