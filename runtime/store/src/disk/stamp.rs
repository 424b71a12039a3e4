//! Relates the database to the journal, and merges the writes of an agent that knows only the database.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::rows::{Edit, RowKey, Rows, digest, number};
use crate::state::RESERVED_FACT;

/// Name of the fact that holds the stamp. Earlier agents would drop a name that begins with `store.`.
const STAMP_FACT: &str = "journal.stamp";

/// Maps the digest of each row's key to that of its value.
pub(crate) type Digests = BTreeMap<u64, u64>;

/// Describes the database as of its last update from the journal.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Stamp {
    /// Number of the last frame that the database contains.
    pub(super) head: u64,
    /// The reserved version. Every start changes it, so another value in the database reveals an earlier agent.
    pub(super) reserved: Option<u64>,
    /// The rows at that time. `None` if the journal was not going to get ahead of the database.
    pub(super) digests: Option<Digests>,
}

impl Stamp {
    /// Removes the stamp from the rows of a database.
    pub(super) fn take(rows: &mut Rows) -> Option<Self> {
        postcard::from_bytes(&rows.remove(&RowKey::fact(STAMP_FACT))?).ok()
    }

    pub(super) fn to_edit(&self) -> Edit {
        (RowKey::fact(STAMP_FACT), postcard::to_allocvec(self).ok())
    }
}

pub(super) fn digests(rows: &Rows) -> Digests {
    rows.iter().map(|(key, value)| (key.digest(), digest(value))).collect()
}

/// Applies to the journal's rows the changes that were made to the database since it had the rows `base`.
pub(super) fn merge(base: &Digests, database: Rows, journal: &mut Rows) {
    let reserved = number(&database, RESERVED_FACT).max(number(journal, RESERVED_FACT)).unwrap_or(0);

    journal.retain(|key, _| database.contains_key(key) || !base.contains_key(&key.digest()));
    journal.extend(database.into_iter().filter(|(key, value)| base.get(&key.digest()) != Some(&digest(value))));
    journal.insert(RowKey::fact(RESERVED_FACT), reserved.to_le_bytes().into());
}
