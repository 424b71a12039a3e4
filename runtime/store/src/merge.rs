//! Merges the rows of files that have become readable into a store that has run without them.

use crate::batch::{Batch, Expect};
use crate::contents::{Contents, Row};
use crate::disk::{Digests, Progress};
use crate::key::ObjectKey;
use crate::report::UNREADABLE_FACT;
use crate::rows::{RowKey, Table};
use crate::state::{State, tombstone_name};
use crate::value::digest;

/// Prefix of the facts that hold a [`Base`]. Earlier agents would drop a name that begins with `store.`.
pub(crate) const BASE_FACTS: &str = "journal.unread-";

/// Resources whose objects an agent creates when it finds none. The originals have the user's changes.
const RECREATED: [&str; 3] = ["namespaces", "nodes", "serviceaccounts"];

/// Describes the rows that the store has taken from a set of unread files so far.
#[derive(Default)]
pub(crate) struct Base {
    pub(crate) progress: Progress,
    /// An inverted digest stands for a row from an older set, which this set may replace, but not delete.
    digests: Digests,
}

impl Base {
    pub(crate) fn new(progress: Progress, rows: &[Row]) -> Self {
        Self { progress, digests: digests(rows) }
    }

    pub(crate) fn fact_name(number: u64) -> String {
        format!("{BASE_FACTS}{number}")
    }

    pub(crate) fn load(state: &State, number: u64) -> Self {
        let decoded = state.facts.get(Self::fact_name(number).as_str()).and_then(|it| postcard::from_bytes(it).ok());
        let Some((seems_complete, head, pages, digests)) = decoded else { return Self::default() };
        Self { progress: Progress { seems_complete, head, pages }, digests }
    }

    pub(crate) fn to_bytes(&self) -> Vec<u8> {
        let Progress { seems_complete, head, pages } = self.progress;
        // Encoding into a vector cannot fail.
        postcard::to_allocvec(&(seems_complete, head, pages, &self.digests)).unwrap_or_default()
    }

    pub(crate) fn has_object(&self, key: &ObjectKey) -> bool {
        self.digests.contains_key(&key.to_row().digest())
    }

    /// Records that the store has taken rows from an older set.
    pub(crate) fn add_older(&mut self, older: &Self) {
        for (key, value) in &older.digests {
            self.digests.entry(*key).or_insert(!value);
        }
    }

    /// Returns the deletions and the rows that `found` adds to this base, except where `current` has changed since.
    pub(crate) fn changes(&self, current: &[Row], found: &[Row]) -> (Batch, Contents) {
        let found_digests = digests(found);
        let mut deletions = Batch::new();
        for row in current {
            let Some((key, value)) = row_digest(row) else { continue };
            if self.digests.get(&key) == Some(&value) && !found_digests.contains_key(&key) {
                deletions = match row {
                    Row::Object(key, _) => deletions.delete(key.clone(), Expect::Any),
                    Row::Record(uid, _) => deletions.forget(uid),
                    Row::Fact(name, _) => deletions.drop_fact(name),
                };
            }
        }

        let current_digests = digests(current);
        let mut added = Contents::default();
        for row in found {
            let Some((key, value)) = row_digest(row) else { continue };
            let base = self.digests.get(&key).copied();
            let now = current_digests.get(&key).copied();
            let is_untouched = now == base || now == base.map(|base| !base);
            let is_original = base.is_none() && matches!(row, Row::Object(key, _) if is_recreated(key));
            let is_deleted =
                now.is_none() && current_digests.contains_key(&RowKey::fact(&tombstone_name(key)).digest());
            if now != Some(value) && (is_untouched || is_original) && !is_deleted {
                added.push(row.clone());
            }
        }
        (deletions, added)
    }
}

/// Adds the writes for `added` to a batch.
pub(crate) fn put_all(state: &State, mut batch: Batch, added: Contents) -> Batch {
    for object in added.objects {
        let key = object.key.clone();
        let mut status = object.status.clone();
        match state.objects.get(&key) {
            Some(old) if old.uid == object.uid || is_recreated(&key) => status.clone_from(&old.status),
            Some(_) => batch = batch.delete(key.clone(), Expect::Any),
            None => {}
        }

        let body = object.body.to_vec();
        batch = match status {
            Some(status) => batch.put_with_status(key, &object.uid, body, status.to_vec(), Expect::Any),
            None => batch.put(key, &object.uid, body, Expect::Any),
        };
    }

    for (uid, record) in added.records {
        batch = batch.record(&uid, record.to_vec());
    }
    for (name, value) in added.facts {
        batch = batch.fact(&name, value.to_vec());
    }
    batch
}

fn is_recreated(key: &ObjectKey) -> bool {
    RECREATED.contains(&key.resource())
}

fn digests(rows: &[Row]) -> Digests {
    let mut digests = Digests::new();
    digests.extend(rows.iter().filter_map(row_digest));
    digests
}

/// Returns the digests of a row's key and value, unless the row describes the store itself. The stored encoding would
/// not do, because it changes with each version and each encryption.
fn row_digest(row: &Row) -> Option<(u64, u64)> {
    let (key, value) = match row {
        Row::Object(key, object) => (key.to_row(), object.as_ref()?.body_digest()),
        Row::Record(uid, record) => (RowKey(Table::Records, uid.to_string()), digest(record.as_deref()?)),
        Row::Fact(name, _) if name.starts_with("store.") || &**name == UNREADABLE_FACT => return None,
        Row::Fact(name, value) => (RowKey::fact(name), digest(value.as_deref()?)),
    };
    Some((key.digest(), value))
}
