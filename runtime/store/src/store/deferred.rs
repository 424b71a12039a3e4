//! Writes that get no transaction of their own, and join the next one that is necessary.

use std::sync::Arc;

use husk_core::Instant;

use super::Store;
use crate::contents::Row;
use crate::error::DiskError;
use crate::state::{Plan, State};

impl Store {
    /// Stores a pod's record, or deletes it if it is `None`. The write joins the next transaction, or waits until
    /// `not_before` if that is given. It does not make the pod [pending](Self::is_pending).
    pub fn defer_record(&self, now: Instant, uid: &str, record: Option<Vec<u8>>, not_before: Option<Instant>) {
        let uid: Arc<str> = uid.into();
        let mut state = self.write();
        match record {
            Some(record) => state.records.insert(uid.clone(), record.into()),
            None => state.records.remove(&uid),
        };
        state.pending.defer_record(now, uid, not_before);
    }

    /// Makes one pod's record durable, together with the writes that are due.
    ///
    /// # Errors
    /// Fails if the disk write fails. The record stays pending.
    pub fn flush_record(&self, now: Instant, uid: &str) -> Result<(), DiskError> {
        // A running transaction may have written the record to only one copy so far.
        let disk = self.disk();
        if !self.read().pending.is_marked(uid) {
            return Ok(());
        }
        drop(disk);

        self.write_records(now, |pending| pending.unmark(uid).into_iter().chain(pending.take(now)).collect())
    }

    /// Makes all [deferred](crate::Batch::deferred) batches durable, together with the records that are about to be due.
    /// Writes nothing if another transaction has already included those batches.
    ///
    /// # Errors
    /// Fails if the disk write fails. The batches then join the next transaction.
    pub fn flush_deferred(&self, now: Instant) -> Result<(), DiskError> {
        self.write_records(now, |pending| {
            let has_objects = pending.deferred_objects().next().is_some();
            if has_objects { pending.take(now) } else { Vec::new() }
        })
    }

    /// Like [`expedite`](Self::expedite), for one of several pods that start or stop together. Its changes are batched
    /// for 50 ms, even if `expedite` is called too.
    pub fn expedite_batched(&self, now: Instant, uid: &str) {
        self.write().pending.expedite_batched(now, uid.into());
    }
}

impl State {
    /// Leaves the rows of a plan to the next transaction. Returns `false` if they must be written now.
    pub(super) fn try_defer(&mut self, now: Instant, plan: &Plan) -> bool {
        let keys = plan.rows.iter().map(|row| match row {
            Row::Object(key, _) => Some(key.clone()),
            Row::Record(..) | Row::Fact(..) => None,
        });
        keys.collect::<Option<_>>().is_some_and(|keys| self.pending.try_defer_objects(now, keys))
    }

    /// Returns the current rows of the objects whose writes were deferred.
    pub(super) fn deferred_rows(&self) -> impl Iterator<Item = Row> {
        self.pending.deferred_objects().map(|key| Row::Object(key.clone(), self.objects.get(key).cloned()))
    }
}
