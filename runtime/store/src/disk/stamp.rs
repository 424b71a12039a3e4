//! Relates the database to the journal, and merges the writes of an agent that knows only the database.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::rows::{Edit, RESERVED_FACT, RowKey, Rows, number};
use crate::value::Value;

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
    /// The keys and digests of the large rows that only the journal has. They are not in `digests`, so that no agent
    /// takes them for deleted. The list follows the other fields, where release 3 ignores it.
    #[serde(skip)]
    pub(super) omitted: Vec<(RowKey, u64)>,
}

impl Stamp {
    /// Removes the stamp from the rows of a database.
    pub(super) fn take(rows: &mut Rows) -> Option<Self> {
        let value = rows.remove(&RowKey::fact(STAMP_FACT))?;
        let (stamp, rest): (Self, _) = postcard::take_from_bytes(value.inline()?).ok()?;
        Some(Self { omitted: postcard::from_bytes(rest).unwrap_or_default(), ..stamp })
    }

    pub(super) fn to_edit(&self) -> Edit {
        (RowKey::fact(STAMP_FACT), postcard::to_allocvec(&(self, &self.omitted)).ok())
    }
}

pub(super) fn digests(rows: &Rows) -> Digests {
    rows.iter().map(|(key, value)| (key.digest(), value.digest())).collect()
}

/// Applies to the journal's rows the changes that were made to the database since it had the rows `base`.
pub(super) fn merge(base: &Digests, database: Rows, journal: &mut Rows) {
    let reserved = number(&database, RESERVED_FACT).max(number(journal, RESERVED_FACT)).unwrap_or(0);

    journal.retain(|key, _| database.contains_key(key) || !base.contains_key(&key.digest()));
    journal.extend(database.into_iter().filter(|(key, value)| base.get(&key.digest()) != Some(&value.digest())));
    journal.insert(RowKey::fact(RESERVED_FACT), Value::number(reserved));
}
