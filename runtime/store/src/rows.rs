//! Rows in their stored encoding, which the journal and the database share. Secrets are already encrypted in it.

use std::collections::BTreeMap;
use std::hash::Hasher as _;

use fnv::FnvHasher;
use serde::{Deserialize, Serialize};

/// A table of the store. The order of the variants is part of the journal's format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum Table {
    Objects,
    Records,
    Facts,
}

/// The table and the name of a row.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct RowKey(pub(crate) Table, pub(crate) String);

/// A row to write, or to delete if the value is `None`.
pub(crate) type Edit = (RowKey, Option<Vec<u8>>);

/// The whole contents of a store.
pub(crate) type Rows = BTreeMap<RowKey, Vec<u8>>;

impl RowKey {
    pub(crate) fn fact(name: &str) -> Self {
        Self(Table::Facts, name.to_owned())
    }

    pub(crate) fn digest(&self) -> u64 {
        digest(&[&[self.0 as u8], self.1.as_bytes()].concat())
    }
}

/// Returns a hash that is the same on every machine.
pub(crate) fn digest(bytes: &[u8]) -> u64 {
    let mut hasher = FnvHasher::default();
    hasher.write(bytes);
    hasher.finish()
}

/// Decodes the value of a numeric fact.
pub(crate) fn to_number(bytes: &[u8]) -> Option<u64> {
    Some(u64::from_le_bytes(bytes.try_into().ok()?))
}

/// Returns a numeric fact.
pub(crate) fn number(rows: &Rows, name: &str) -> Option<u64> {
    to_number(rows.get(&RowKey::fact(name))?)
}

/// Returns the edits that turn `old` into `new`.
pub(crate) fn difference(mut old: Rows, new: Rows) -> Vec<Edit> {
    let changed = new.into_iter().filter(|(key, value)| old.remove(key).as_ref() != Some(value));
    let mut edits: Vec<Edit> = changed.map(|(key, value)| (key, Some(value))).collect();
    edits.extend(old.into_keys().map(|key| (key, None)));
    edits
}
