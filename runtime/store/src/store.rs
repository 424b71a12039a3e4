//! The `Store` type and its transactions.

mod deferred;
mod group;
pub(crate) mod opening;
pub(crate) mod salvage;
pub(crate) mod upkeep;

use std::cell::Cell;
use std::fmt;
use std::ops::Bound;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};

use husk_core::Instant;
use husk_core::io::Urgency;

use self::opening::{Opened, Options};
use crate::batch::Batch;
use crate::bodies::Bodies;
use crate::contents::Row;
use crate::disk::Disk;
use crate::error::{CommitError, DiskError, InvalidWrite, OpenError, ReadError, WatchError};
use crate::key::ObjectKey;
use crate::medium::{FileMedium, Medium};
use crate::meter::{Meter, Written};
use crate::object::{Change, Object};
use crate::pending::{Due, Pending};
use crate::secrets::LockedSecrets;
use crate::state::{Plan, RESERVE, State, reserve_row};

/// The agent's state in memory, and its durable part on disk.
///
/// All methods take `&self`. Reads, `post` and `persist` never wait for the disk. [`commit`](Self::commit),
/// [`advance`](Self::advance) and [`flush`](Self::flush) do, and must be called on a thread that may block.
pub struct Store {
    /// Held for a whole transaction. Lock order: `disk` before `state`.
    disk: Mutex<Disk>,
    /// Held only briefly.
    state: RwLock<State>,
    bodies: Arc<Bodies>,
    meter: Arc<Meter>,
    on_change: Box<dyn Fn(u64) + Send + Sync>,
}

/// A snapshot of objects at one version.
#[derive(Clone, Debug)]
pub struct List {
    /// The store's version at the snapshot, from which a watch can continue.
    pub version: u64,
    /// The objects, sorted by namespace and name.
    pub objects: Vec<Arc<Object>>,
}

/// Changes that a watch has not yet seen.
#[derive(Clone, Debug)]
pub struct Changes {
    /// Version to pass to the next call.
    pub version: u64,
    /// The changes, oldest first.
    pub changes: Vec<Arc<Change>>,
}

/// Result of a committed batch.
#[derive(Clone, Debug)]
pub struct Committed {
    /// The store's version after the batch.
    pub version: u64,
    /// One entry per object write, in order: the resulting object, or its last state if it was deleted. Deleting a
    /// missing object adds no entry.
    pub objects: Vec<Arc<Object>>,
}

/// Filter for lists and watches.
#[derive(Clone, Copy, Debug)]
pub struct Scope<'a> {
    /// The resource to select.
    pub resource: &'a str,
    /// The namespace to select, or `None` for all.
    pub namespace: Option<&'a str>,
}

impl Store {
    /// Opens the store in this file, or creates it. An unusable file is quarantined next to it as `NAME.corrupt-N`.
    ///
    /// The key file of an encrypted store has the same path with the extension `key`.
    ///
    /// # Errors
    /// Fails if another agent has the store open, or if the directory is unusable.
    pub fn open(path: &Path, options: Options) -> Result<Opened, OpenError> {
        Self::open_on(Box::new(FileMedium::new(path)?), options)
    }

    /// Encrypts all Secrets with the first key of the key file, and all later ones too. It writes a new file and
    /// overwrites the old one with zeros, unless that has been done. Must be called on a thread that may block.
    ///
    /// After a power loss at any moment the store is complete, and the next call finishes the work. Versions of this
    /// crate without encryption cannot open a store that holds an encrypted object.
    ///
    /// # Errors
    /// Fails if the key file is unusable or the disk write fails. The store remains usable, and the call can be
    /// repeated.
    pub fn encrypt(&self) -> Result<(), DiskError> {
        self.disk().encrypt(|| self.read().all_rows())
    }

    /// Returns the objects that the key file cannot decrypt, if there are any. Waits for a running transaction.
    pub fn locked_secrets(&self) -> Option<LockedSecrets> {
        self.disk().secrets.locked_secrets()
    }

    /// Returns whether another agent currently has this store open. Returns `false` if that cannot be determined.
    pub fn is_in_use(path: &Path) -> bool {
        FileMedium::is_locked(path)
    }

    /// Like [`Store::open`], but on any storage backend.
    ///
    /// # Errors
    /// Fails if the medium cannot be read or written.
    pub fn open_on(medium: Box<dyn Medium>, options: Options) -> Result<Opened, OpenError> {
        opening::open(medium, options)
    }

    pub(crate) fn new(disk: Disk, state: State, meter: Arc<Meter>, on_change: Box<dyn Fn(u64) + Send + Sync>) -> Self {
        Self {
            bodies: disk.secrets.bodies.clone(),
            disk: Mutex::new(disk),
            state: RwLock::new(state),
            meter,
            on_change,
        }
    }

    /// Returns the version of the last change, which is the `metadata.resourceVersion` of a list.
    pub fn version(&self) -> u64 {
        self.read().version
    }

    /// Returns the object with the given key.
    pub fn object(&self, key: &ObjectKey) -> Option<Arc<Object>> {
        self.read().objects.get(key).cloned()
    }

    /// Returns an object with its whole body. For a [stub](Object::summary) it reads the disk, without waiting for a
    /// transaction, and must be called on a thread that may block.
    ///
    /// # Errors
    /// Fails if neither copy of the journal returns the body.
    pub fn load(&self, object: &Arc<Object>) -> Result<Arc<Object>, ReadError> {
        if object.summary().is_some() { self.bodies.load(object).map(Arc::new) } else { Ok(object.clone()) }
    }

    /// Returns whether any object may be a [stub](Object::summary).
    pub fn has_stubs(&self) -> bool {
        !self.bodies.is_empty()
    }

    /// Lets [`load`](Self::load) return the present versions of these objects without the disk, in place of those of
    /// the last call. If they exceed 1 MiB, the largest are left out. Must be called on a thread that may block.
    ///
    /// # Errors
    /// Fails if a body cannot be read. The others are kept regardless.
    pub fn keep_in_memory(&self, keys: &[ObjectKey]) -> Result<(), ReadError> {
        let objects = keys.iter().filter_map(|key| self.object(key));
        self.bodies.set_resident(objects.filter(|object| object.summary().is_some()).collect())
    }

    /// Returns all objects in a scope.
    pub fn list(&self, scope: Scope<'_>) -> List {
        let state = self.read();
        let first = ObjectKey::new(scope.resource, scope.namespace.unwrap_or_default(), "");
        let range = state.objects.range(first..).take_while(|(key, _)| scope.contains(key));
        List { version: state.version, objects: range.map(|(_, object)| object.clone()).collect() }
    }

    /// Returns the changes in a scope after version `since`, examining at most `limit` changes of all scopes. More may
    /// remain if the returned version is not [`Store::version`].
    ///
    /// # Errors
    /// Fails if the changes have left the history, or if `since` is not a version of this store.
    pub fn changes(&self, scope: Scope<'_>, since: u64, limit: usize) -> Result<Changes, WatchError> {
        let state = self.read();
        if since > state.version {
            return Err(WatchError::Ahead { since, current: state.version });
        }
        let mut version = since;
        let mut changes = Vec::new();
        let mut all = state.history.since(since)?;
        for change in all.by_ref().take(limit) {
            version = change.version();
            if scope.contains(&change.object.key) {
                changes.push(change.clone());
            }
        }
        if all.next().is_none() {
            version = state.version;
        }
        Ok(Changes { version, changes })
    }

    /// Frees most of the history of changes. Call it when nothing has changed for a while, so that running watches have
    /// caught up. A watch that resumes from before the latest changes then expires.
    pub fn shorten_history(&self) {
        self.write().history.shorten();
        self.bodies.sweep();
    }

    /// Returns a node metadata entry.
    pub fn fact(&self, name: &str) -> Option<Arc<[u8]>> {
        self.read().facts.get(name).cloned()
    }

    /// Returns all node metadata entries whose names begin with `prefix`.
    pub fn facts(&self, prefix: &str) -> Vec<(Arc<str>, Arc<[u8]>)> {
        let state = self.read();
        let range = state
            .facts
            .range::<str, _>((Bound::Included(prefix), Bound::Unbounded))
            .take_while(|(name, _)| name.starts_with(prefix));
        range.map(|(name, value)| (name.clone(), value.clone())).collect()
    }

    /// Writes a batch, together with any records that are about to be due. The batch is durable when this returns, and
    /// may then be acknowledged. [`Batch::essential`] describes the one exception.
    ///
    /// # Errors
    /// Fails if a precondition is not met or the disk write fails, and the batch is then not applied. After a disk
    /// error, the whole batch may still appear after a restart if the agent exits before the next successful write.
    pub fn commit(&self, now: Instant, batch: Batch) -> Result<Committed, CommitError> {
        let mut disk = self.disk();
        // Checked before redb writes anything: after a failed write the file has to be rebuilt, which a full disk does
        // not allow.
        let needs_reserve = disk.is_open() && !batch.is_essential && self.read().check_volatile(&batch).is_err();
        let reserved = if needs_reserve { disk.reserve() } else { Ok(()) };
        let (plan, transaction) = {
            let mut state = self.write();
            let may_defer = batch.is_deferred && disk.is_open() && reserved.is_ok();
            let plan = state.plan(batch)?;
            let mut quota = state.quota;
            state.admit(&plan, &mut quota)?;

            if plan.rows.is_empty() || (may_defer && state.try_defer(now, &plan)) {
                let objects = state.apply(plan);
                return Ok(self.committed(state, objects));
            }
            reserved?;
            let record_uids: Vec<_> = plan.rows.iter().filter_map(Row::record).collect();
            let superseded = record_uids.into_iter().filter_map(|uid| state.pending.unmark(&uid)).collect();
            let transaction = Transaction::begin(&mut state, &plan.rows, superseded, |pending| pending.take(now));
            (plan, transaction)
        };
        Ok(self.run(&mut disk, now, plan, transaction)?)
    }

    /// Applies a batch in memory only: statuses and objects of volatile resources. Never waits for the disk. If a
    /// precondition fails, the batch is silently dropped.
    ///
    /// # Errors
    /// Fails if the batch needs the disk and must be committed. Nothing is applied in that case.
    pub fn post(&self, batch: Batch) -> Result<(), InvalidWrite> {
        let mut state = self.write();
        state.check_volatile(&batch)?;
        if state.committing {
            state.deferred.push_back(batch);
            return Ok(());
        }
        let before = state.version;
        post_now(&mut state, batch);
        let version = state.version;
        drop(state);
        if version != before {
            (self.on_change)(version);
        }
        Ok(())
    }

    /// Stores a pod's record. It is written later in a batch, by [`advance`](Self::advance) or
    /// [`commit`](Self::commit).
    pub fn persist(&self, now: Instant, uid: &str, record: Vec<u8>, urgency: Urgency) {
        let uid: Arc<str> = uid.into();
        let mut state = self.write();
        state.records.insert(uid.clone(), record.into());
        state.pending.mark(now, uid, urgency);
    }

    /// Makes the [urgent](Urgency::Soon) changes of a pod during the next five seconds due at once, because a client
    /// waits for them. While less than half of the [hourly budget](crate::Limits::bytes_per_hour) is left, they are
    /// batched for 50 ms.
    pub fn expedite(&self, now: Instant, uid: &str) {
        self.write().pending.expedite(now, uid.into());
    }

    /// Deletes a pod's record. The write is deferred as for `persist`.
    pub fn forget(&self, now: Instant, uid: &str) {
        let mut state = self.write();
        if state.records.remove(uid).is_some() || state.committing {
            state.pending.mark_removed(now, uid.into());
        }
    }

    /// Returns whether a pod has an [urgent](Urgency::Soon) change that is not yet on disk. A caller that publishes
    /// nothing about the pod meanwhile never publishes state that a power loss could revert.
    pub fn is_pending(&self, uid: &str) -> bool {
        let state = self.read();
        state.pending.is_urgent(uid) || state.writing.contains(uid)
    }

    /// Returns the number of transactions that have succeeded or failed. [`is_pending`](Self::is_pending) becomes false
    /// only when it grows.
    pub fn ended_transactions(&self) -> u64 {
        self.read().ended_transactions
    }

    /// Returns whether the last transaction failed. Pending writes are then delayed indefinitely.
    pub fn is_refused(&self) -> bool {
        self.read().pending.retry_at().is_some()
    }

    /// Returns when [`advance`](Self::advance) next has something to write. Call it again after any other method.
    pub fn next_wake(&self) -> Option<Instant> {
        let state = self.read();
        let reserve = state.needs_transaction().then(|| state.pending.retry_at().unwrap_or(Instant::ZERO));
        reserve.into_iter().chain(state.pending.next_wake()).min()
    }

    /// Writes the records that are due, if any.
    ///
    /// # Errors
    /// Fails if the disk write fails. The records stay pending, and [`next_wake`](Self::next_wake) returns when to
    /// retry.
    pub fn advance(&self, now: Instant) -> Result<(), DiskError> {
        if self.next_wake().is_none_or(|due| due > now) {
            return Ok(());
        }
        self.write_records(now, |pending| pending.take(now))
    }

    /// Writes all pending records, regardless of their deadlines. Call this before the agent exits.
    ///
    /// # Errors
    /// Fails if the disk write fails. The records stay pending.
    pub fn flush(&self, now: Instant) -> Result<(), DiskError> {
        self.write_records(now, |pending| pending.take_all())
    }

    /// Flushes and closes the store cleanly, so that the next start needs no recovery. This is optional: dropping a
    /// store loses only what [`flush`](Self::flush) would have written.
    ///
    /// # Errors
    /// Fails if the disk write fails.
    pub fn close(self, now: Instant) -> Result<(), DiskError> {
        self.flush(now)?;
        self.disk().close()
    }

    /// Returns the write statistics since the store was opened.
    pub fn written(&self) -> Written {
        self.meter.read()
    }

    fn write_records(
        &self,
        now: Instant,
        take: impl FnOnce(&mut Pending) -> Vec<(Arc<str>, Due)>,
    ) -> Result<(), DiskError> {
        let mut disk = self.disk();
        let transaction = Transaction::begin(&mut self.write(), &[], Vec::new(), take);
        if transaction.rows.is_empty() {
            return Ok(());
        }
        self.run(&mut disk, now, Plan::default(), transaction).map(drop)
    }

    /// Writes a transaction and applies its plan. `state.committing` must be set.
    ///
    /// The plan takes effect as soon as no power cut can undo it, so that the work that follows from it overlaps the
    /// write of the second copy. The caller waits for both copies.
    fn run(
        &self,
        disk: &mut Disk,
        now: Instant,
        mut plan: Plan,
        transaction: Transaction,
    ) -> Result<Committed, DiskError> {
        let objects = std::mem::take(&mut plan.objects);
        let unapplied = Cell::new(Some(plan));
        let succeed = || {
            let Some(plan) = unapplied.take() else { return };
            let uids = transaction.rows.iter().filter_map(|row| match row {
                Row::Record(uid, record) => Some((uid.clone(), record.is_some())),
                Row::Object(..) | Row::Fact(..) => None,
            });

            let mut state = self.write();
            state.pending.succeeded(now, uids);
            state.reserved = transaction.reserved;
            state.has_unwritten_batch = false;
            self.end_transaction(state, plan);
        };

        let before = self.meter.read().flash_bytes;
        let mut result = disk.commit(&transaction.rows, || self.read().all_rows(), &succeed);
        if let Err(error) = &result {
            let mut state = self.write();
            let kept = unapplied.take().filter(|plan| plan.is_essential && error.is_full());
            if kept.is_some() {
                state.pending.reset_backoff();
                state.has_unwritten_batch = true;
                disk.invalidate_journal();
                result = Ok(());
            }
            state.pending.failed(now, transaction.taken);
            self.end_transaction(state, kept.unwrap_or_default());
        } else {
            self.write().pending.budget.spend(now, self.meter.read().flash_bytes - before);
            succeed();
        }

        let mut state = self.write();
        state.evict(&mut disk.evictable);
        result.map(|()| Committed { version: state.version, objects })
    }

    /// Applies a plan, and then the batches that were posted during its transaction.
    fn end_transaction(&self, mut state: RwLockWriteGuard<'_, State>, plan: Plan) {
        state.committing = false;
        state.writing = Default::default();
        state.ended_transactions += 1;

        state.apply(plan);
        for batch in std::mem::take(&mut state.deferred) {
            post_now(&mut state, batch);
        }
        self.committed(state, Vec::new());
    }

    fn committed(&self, state: RwLockWriteGuard<'_, State>, objects: Vec<Arc<Object>>) -> Committed {
        let version = state.version;
        drop(state);
        (self.on_change)(version);
        Committed { version, objects }
    }

    fn disk(&self) -> MutexGuard<'_, Disk> {
        self.disk.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn read(&self) -> RwLockReadGuard<'_, State> {
        self.state.read().unwrap_or_else(PoisonError::into_inner)
    }

    fn write(&self) -> RwLockWriteGuard<'_, State> {
        self.state.write().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Scope<'_> {
    fn contains(&self, key: &ObjectKey) -> bool {
        key.resource() == self.resource && self.namespace.is_none_or(|namespace| key.namespace() == namespace)
    }
}

impl fmt::Debug for Store {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Store").field("version", &self.version()).field("written", &self.written()).finish()
    }
}

/// The rows that are written to disk atomically.
struct Transaction {
    rows: Vec<Row>,
    /// Pending records in the transaction, which are rescheduled if it fails.
    taken: Vec<(Arc<str>, Due)>,
    /// Highest version that is reserved once the transaction is written.
    reserved: u64,
}

impl Transaction {
    /// Builds a transaction from the rows of a plan, the records that are due, and a version reservation if one is
    /// needed.
    fn begin(
        state: &mut State,
        planned: &[Row],
        superseded: Vec<(Arc<str>, Due)>,
        take: impl FnOnce(&mut Pending) -> Vec<(Arc<str>, Due)>,
    ) -> Self {
        let mut taken = take(&mut state.pending);
        let records = taken.iter().map(|(uid, _)| Row::Record(uid.clone(), state.records.get(uid).cloned()));
        // The deferred rows come first, so that a planned row with the same key wins.
        let mut rows: Vec<Row> = state.deferred_rows().chain(planned.iter().cloned()).chain(records).collect();
        let mut reserved = state.reserved;
        if state.needs_transaction() {
            reserved = state.version.saturating_add(RESERVE);
            rows.push(reserve_row(reserved));
        }
        taken.extend(superseded);
        state.committing = !rows.is_empty();
        state.writing = taken.iter().map(|(uid, _)| uid.clone()).collect();
        Self { rows, taken, reserved }
    }
}

fn post_now(state: &mut State, batch: Batch) {
    if let Ok(plan) = state.plan(batch) {
        state.apply(plan);
    }
}
