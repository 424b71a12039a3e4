//! The store's in-memory state, and the effect of a batch on it.

use std::collections::{BTreeMap, HashSet, VecDeque};
use std::sync::Arc;

use crate::batch::{Batch, Expect, Write};
use crate::contents::Row;
use crate::disk::{Evictable, format_row};
use crate::error::{CommitError, Conflict, InvalidWrite};
use crate::history::History;
use crate::key::ObjectKey;
use crate::object::{Change, ChangeKind, Object};
use crate::pending::Pending;
use crate::quota::Quota;
use crate::report::UNREADABLE_FACT;
use crate::rows::RESERVED_FACT;

/// Number of versions reserved on disk ahead of use, so that the versions of in-memory changes are never issued twice.
/// Each start skips the unused remainder.
pub(crate) const RESERVE: u64 = 1 << 20;

/// Maximum size of an object, equal to the API server's request size limit.
const MAX_OBJECT: usize = 3 << 20;
/// Maximum size of a pod record. It is far above that of a pod with the maximum number of containers.
const MAX_RECORD: usize = 3 << 20;

/// Prefix of the facts that stand for the objects that were deleted while the store was incomplete.
pub(crate) const TOMBSTONES: &str = "journal.deleted-";
/// Number of facts above which deletions get no tombstone.
const MAX_FACTS: usize = 4096;

#[derive(Debug)]
pub(crate) struct State {
    pub(crate) objects: BTreeMap<ObjectKey, Arc<Object>>,
    pub(crate) records: BTreeMap<Arc<str>, Arc<[u8]>>,
    /// Named metadata entries of the node.
    pub(crate) facts: BTreeMap<Arc<str>, Arc<[u8]>>,
    pub(crate) history: History,
    pub(crate) pending: Pending,
    pub(crate) quota: Quota,
    /// The version of the last change.
    pub(crate) version: u64,
    /// Versions up to this one are reserved on the disk.
    pub(crate) reserved: u64,
    /// Resources whose objects are never written to disk.
    pub(crate) volatile: Vec<String>,
    /// Whether a transaction is being written. Its versions are already assigned, so nothing else may change an object
    /// meanwhile.
    pub(crate) committing: bool,
    /// An essential batch took effect in memory only.
    pub(crate) has_unwritten_batch: bool,
    /// Pods whose records are in that transaction: not pending, but not yet on disk.
    pub(crate) writing: HashSet<Arc<str>>,
    /// Number of transactions that have succeeded or failed.
    pub(crate) ended_transactions: u64,
    /// Batches that were posted during that transaction.
    pub(crate) deferred: VecDeque<Batch>,
}

/// The effects of a batch, computed before anything is changed.
#[derive(Debug, Default)]
pub(crate) struct Plan {
    pub(crate) rows: Vec<Row>,
    pub(crate) changes: Vec<Change>,
    /// One entry per object write: the resulting object, or its last state if it was deleted.
    pub(crate) objects: Vec<Arc<Object>>,
    /// See [`Batch::essential`].
    pub(crate) is_essential: bool,
}

impl State {
    /// Computes the effects of a batch, assigning versions from the next one on.
    pub(crate) fn plan(&self, batch: Batch) -> Result<Plan, CommitError> {
        self.plan_after(self.version, batch)
    }

    /// Like [`plan`](Self::plan), for a batch that follows other plans which end at `version` and change other objects.
    pub(crate) fn plan_after(&self, version: u64, batch: Batch) -> Result<Plan, CommitError> {
        let plan = Plan { is_essential: batch.is_essential, ..Plan::default() };
        let mut draft = Draft { state: self, touched: BTreeMap::new(), version, plan };
        for write in batch.writes {
            check(&write)?;
            draft.write(write)?;
        }
        Ok(draft.plan)
    }

    /// Adds a plan to `quota`, unless it grows the store beyond a limit.
    pub(crate) fn admit(&self, plan: &Plan, quota: &mut Quota) -> Result<(), InvalidWrite> {
        let durable = || plan.changes.iter().filter(|change| !self.is_volatile(change.object.key.resource()));
        let mut after = *quota;
        durable().for_each(|change| after.apply(change));

        if !plan.is_essential {
            let mut written = durable().filter(|change| change.kind != ChangeKind::Deleted);
            written.try_for_each(|change| after.check(*quota, &change.object.key))?;
        }
        *quota = after;
        Ok(())
    }

    /// Replaces bodies by their stubs. The history keeps the whole objects, so that watches rarely read the disk.
    pub(crate) fn evict(&mut self, evictable: &mut Vec<Evictable>) {
        for (written, stub) in std::mem::take(evictable) {
            if let Some(object) = self.objects.get_mut(&written.key).filter(|it| Arc::ptr_eq(&it.body, &written.body)) {
                *object = Arc::new(Object { body: stub, ..Object::clone(object) });
            }
        }
    }

    /// Applies a plan to the in-memory state.
    pub(crate) fn apply(&mut self, plan: Plan) -> Vec<Arc<Object>> {
        for change in plan.changes {
            self.version = change.version();
            if !self.is_volatile(change.object.key.resource()) {
                self.quota.apply(&change);
            }
            match change.kind {
                ChangeKind::Deleted => self.objects.remove(&change.object.key),
                ChangeKind::Added | ChangeKind::Modified => {
                    self.objects.insert(change.object.key.clone(), change.object.clone())
                }
            };
            self.history.push(Arc::new(change));
        }
        for row in plan.rows {
            match row {
                Row::Object(..) => {}
                // A record that was persisted during this write is newer, so keep it.
                Row::Record(uid, _) if self.pending.is_marked(&uid) => {}
                Row::Record(uid, value) => drop(set(&mut self.records, uid, value)),
                Row::Fact(name, value) => drop(set(&mut self.facts, name, value)),
            }
        }
        plan.objects
    }

    /// Returns all rows that belong on disk.
    pub(crate) fn all_rows(&self) -> Vec<Row> {
        let objects = self.objects.values().filter(|object| !self.is_volatile(object.key.resource()));
        let objects = objects.map(|object| Row::Object(object.key.clone(), Some(object.clone())));
        let records = self.records.iter().map(|(uid, record)| Row::Record(uid.clone(), Some(record.clone())));
        let facts = self.facts.iter().map(|(name, value)| Row::Fact(name.clone(), Some(value.clone())));
        objects.chain(records).chain(facts).chain([format_row(), reserve_row(self.reserved)]).collect()
    }

    /// Returns true if a transaction is due even without records: half of the reserved versions are used, or a batch is
    /// in memory only.
    pub(crate) fn needs_transaction(&self) -> bool {
        self.has_unwritten_batch || self.reserved.saturating_sub(self.version) < RESERVE / 2
    }

    pub(crate) fn is_volatile(&self, resource: &str) -> bool {
        self.volatile.iter().any(|volatile| volatile == resource)
    }

    /// Checks that a batch affects only in-memory data. Otherwise the error names the write that needs the disk.
    pub(crate) fn check_volatile(&self, batch: &Batch) -> Result<(), InvalidWrite> {
        batch.writes.iter().try_for_each(|write| {
            check(write)?;
            match write {
                Write::Status { .. } => Ok(()),
                Write::Put { key, .. } | Write::Delete { key, .. } if self.is_volatile(key.resource()) => Ok(()),
                Write::Put { key, .. } | Write::Delete { key, .. } => Err(InvalidWrite::NeedsDisk(key.to_string())),
                Write::Record { uid, .. } | Write::Forget { uid } => {
                    Err(InvalidWrite::NeedsDisk(format!("the record of pod {uid}")))
                }
                Write::Fact { name, .. } => Err(InvalidWrite::NeedsDisk(format!("fact {name}"))),
            }
        })
    }
}

/// A plan under construction. `touched` overlays the objects of `state`, so that each write sees the earlier ones.
struct Draft<'a> {
    state: &'a State,
    touched: BTreeMap<ObjectKey, Option<Arc<Object>>>,
    version: u64,
    plan: Plan,
}

impl Draft<'_> {
    fn write(&mut self, write: Write) -> Result<(), Conflict> {
        match write {
            Write::Put { key, uid, body, status, expect } => self.put(key, &uid, body, status, expect)?,
            Write::Status { key, status, expect } => self.status(key, status, expect)?,
            Write::Delete { key, expect } => self.delete(key, expect)?,
            Write::Record { uid, bytes } => self.plan.rows.push(Row::Record(uid.into(), Some(bytes.into()))),
            Write::Forget { uid } => self.plan.rows.push(Row::Record(uid.into(), None)),
            Write::Fact { name, value } => self.plan.rows.push(Row::Fact(name.into(), value.map(Into::into))),
        }
        Ok(())
    }

    fn put(
        &mut self,
        key: ObjectKey,
        uid: &str,
        body: Vec<u8>,
        status: Option<Vec<u8>>,
        expect: Expect,
    ) -> Result<(), Conflict> {
        let before = self.current(&key, expect)?;
        let same_object = before.as_ref().filter(|before| &*before.uid == uid);
        // As upstream, a write that changes nothing does not create a new version.
        if let Some(before) = same_object.filter(|before| before.has_body(&body)) {
            if let Some(status) = status {
                return self.status(key, status, expect);
            }
            self.plan.objects.push(before.clone());
            return Ok(());
        }
        let status = status.map(Arc::<[u8]>::from).or_else(|| same_object?.status.clone());
        self.version += 1;
        let object = Object { key: key.clone(), uid: uid.into(), version: self.version, body: body.into(), status };
        let object = Arc::new(object);
        if !self.state.is_volatile(key.resource()) {
            self.plan.rows.push(Row::Object(key, Some(object.clone())));
        }
        self.changed(object, before);
        Ok(())
    }

    fn status(&mut self, key: ObjectKey, status: Vec<u8>, expect: Expect) -> Result<(), Conflict> {
        let before = self.current(&key, expect)?.ok_or(Conflict::NotFound(key))?;
        if before.status.as_deref() == Some(&*status) {
            self.plan.objects.push(before);
            return Ok(());
        }
        self.version += 1;
        let object = Object { version: self.version, status: Some(status.into()), ..(*before).clone() };
        self.changed(Arc::new(object), Some(before));
        Ok(())
    }

    fn delete(&mut self, key: ObjectKey, expect: Expect) -> Result<(), Conflict> {
        let Some(before) = self.current(&key, expect)? else { return Ok(()) };
        self.version += 1;
        let object = Arc::new(Object { version: self.version, ..(*before).clone() });
        if !self.state.is_volatile(key.resource()) {
            self.plan.rows.push(Row::Object(key.clone(), None));
            self.plan.rows.extend(tombstone(self.state, &before));
        }
        self.touched.insert(key, None);
        self.plan.objects.push(object.clone());
        self.plan.changes.push(Change { kind: ChangeKind::Deleted, object, previous: Some(before) });
        Ok(())
    }

    fn changed(&mut self, object: Arc<Object>, previous: Option<Arc<Object>>) {
        let kind = if previous.is_some() { ChangeKind::Modified } else { ChangeKind::Added };
        self.touched.insert(object.key.clone(), Some(object.clone()));
        self.plan.objects.push(object.clone());
        self.plan.changes.push(Change { kind, object, previous });
    }

    fn current(&self, key: &ObjectKey, expect: Expect) -> Result<Option<Arc<Object>>, Conflict> {
        let current = match self.touched.get(key) {
            Some(touched) => touched.clone(),
            None => self.state.objects.get(key).cloned(),
        };
        match (expect, &current) {
            (Expect::Any, _) | (Expect::Absent, None) | (Expect::Present, Some(_)) => Ok(current),
            (Expect::Absent, Some(_)) => Err(Conflict::Exists(key.clone())),
            (Expect::Present | Expect::Version(_), None) => Err(Conflict::NotFound(key.clone())),
            (Expect::Version(expected), Some(object)) if object.version == expected => Ok(current),
            (Expect::Version(expected), Some(object)) => {
                Err(Conflict::Version { key: key.clone(), expected, found: object.version })
            }
        }
    }
}

/// Returns the row that keeps an unread version of a deleted object from returning.
fn tombstone(state: &State, object: &Object) -> Option<Row> {
    const OWNERS: &[u8] = br#""ownerReferences":"#;

    // Controllers delete their objects all the time, and would delete one that returns.
    let is_needed = state.facts.contains_key(UNREADABLE_FACT)
        && state.facts.len() < MAX_FACTS
        && !object.body.windows(OWNERS.len()).any(|window| window == OWNERS);
    is_needed.then(|| Row::Fact(tombstone_name(object.key.to_row().digest()).into(), Some(Vec::new().into())))
}

pub(crate) fn tombstone_name(key: u64) -> String {
    format!("{TOMBSTONES}{key:x}")
}

pub(crate) fn reserve_row(reserved: u64) -> Row {
    Row::Fact(RESERVED_FACT.into(), Some(reserved.to_le_bytes().into()))
}

fn set(map: &mut BTreeMap<Arc<str>, Arc<[u8]>>, key: Arc<str>, value: Option<Arc<[u8]>>) -> Option<Arc<[u8]>> {
    match value {
        Some(value) => map.insert(key, value),
        None => map.remove(&key),
    }
}

fn check(write: &Write) -> Result<(), InvalidWrite> {
    let within = |what: &dyn ToString, size: usize, limit: usize| match size <= limit {
        true => Ok(()),
        false => Err(InvalidWrite::TooLarge { what: what.to_string(), size, limit }),
    };
    match write {
        Write::Put { key, .. } | Write::Status { key, .. } | Write::Delete { key, .. } if !key.is_valid() => {
            Err(InvalidWrite::Key(key.clone()))
        }
        Write::Put { key, body, status, .. } => {
            within(key, body.len().max(status.as_ref().map_or(0, Vec::len)), MAX_OBJECT)
        }
        Write::Status { key, status, .. } => within(key, status.len(), MAX_OBJECT),
        Write::Record { uid, bytes } => within(&format!("the record of pod {uid}"), bytes.len(), MAX_RECORD),
        Write::Fact { name, .. } if name.starts_with("store.") => Err(InvalidWrite::ReservedFact(name.clone())),
        Write::Delete { .. } | Write::Forget { .. } | Write::Fact { .. } => Ok(()),
    }
}
