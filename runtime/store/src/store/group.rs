//! Group commit: the batches of concurrent writers share a transaction, and each succeeds or fails on its own.

use std::collections::HashSet;

use husk_core::Instant;

use super::{Committed, Store, Transaction};
use crate::batch::{Batch, Write};
use crate::error::CommitError;
use crate::key::ObjectKey;
use crate::state::{Plan, State};

type Outcome = Result<Committed, CommitError>;

impl Store {
    /// Commits batches in order, with the same results as [`commit`](Self::commit) but with fewer writes to the disk.
    /// Consecutive batches that change different objects share a transaction.
    pub fn commit_all(&self, now: Instant, batches: Vec<Batch>) -> Vec<Outcome> {
        let mut outcomes = Vec::with_capacity(batches.len());
        while outcomes.len() < batches.len() {
            let rest = &batches[outcomes.len()..];
            // A deferred batch needs no transaction, so it starts no group.
            let len = if rest[0].is_deferred { 1 } else { independent_prefix(&self.read(), rest).max(1) };
            let group = &rest[..len];
            // The handling of a full or failing disk depends on the batch, so each then gets its own attempt.
            match (group.len() > 1).then(|| self.commit_group(now, group)).flatten() {
                Some(committed) => outcomes.extend(committed),
                None => outcomes.extend(group.iter().map(|batch| self.commit(now, batch.clone()))),
            }
        }
        outcomes
    }

    /// Like [`commit`](Self::commit) for a batch that affects only data in memory. Never waits for the disk.
    ///
    /// # Errors
    /// Returns the batch if it needs the disk, or if a transaction is being written. It must then be committed.
    pub fn try_commit_in_memory(&self, batch: Batch) -> Result<Outcome, Batch> {
        let mut state = self.write();
        if state.committing || state.check_volatile(&batch).is_err() {
            return Err(batch);
        }
        Ok(state.plan(batch).map(|plan| {
            let objects = state.apply(plan);
            self.committed(state, objects)
        }))
    }

    /// Writes independent batches in one transaction. Returns `None`, with none of them applied, if the disk fails.
    fn commit_group(&self, now: Instant, batches: &[Batch]) -> Option<Vec<Outcome>> {
        let mut disk = self.disk();
        if !disk.is_open() || disk.reserve().is_err() {
            return None;
        }
        let mut state = self.write();
        let (mut merged, mut outcomes, mut version) = (Plan::default(), Vec::new(), state.version);
        let mut quota = state.quota;
        for batch in batches {
            outcomes.push(state.plan_after(version, batch.clone()).and_then(|plan| {
                state.admit(&plan, &mut quota)?;
                version = plan.changes.last().map_or(version, |change| change.version());
                merged.rows.extend(plan.rows);
                merged.changes.extend(plan.changes);
                Ok(Committed { version, objects: plan.objects })
            }));
        }
        if merged.rows.is_empty() {
            state.apply(merged);
            self.committed(state, Vec::new());
        } else {
            let transaction = Transaction::begin(&mut state, &merged.rows, Vec::new(), |pending| pending.take(now));
            drop(state);
            self.run(&mut disk, now, merged, transaction).ok()?;
        }
        Some(outcomes)
    }
}

/// Returns the number of leading batches that write only objects, none of which occurs in two of them. Watches see none
/// of a group's changes before all of them, so together they may fill only a quarter of the history.
fn independent_prefix(state: &State, batches: &[Batch]) -> usize {
    let (mut written, mut bytes) = (HashSet::new(), 0);
    let fits = |batch: &&Batch| {
        let Some(writes) = batch.writes.iter().map(object_write).collect::<Option<Vec<_>>>() else { return false };
        let old_size = |key: &ObjectKey| state.objects.get(key).map_or(0, |object| object.weight());
        bytes += writes.iter().map(|(key, size)| old_size(key).max(*size)).sum::<usize>();
        let keys: HashSet<&ObjectKey> = writes.iter().map(|(key, _)| *key).collect();
        bytes <= state.history.max_bytes / 4 && keys.into_iter().all(|key| written.insert(key.clone()))
    };
    batches.iter().take_while(fits).count()
}

/// Returns the key and the number of new bytes, if the write is that of an object.
fn object_write(write: &Write) -> Option<(&ObjectKey, usize)> {
    match write {
        Write::Put { key, body, status, .. } => Some((key, body.len() + status.as_ref().map_or(0, Vec::len))),
        Write::Status { key, status, .. } => Some((key, status.len())),
        Write::Delete { key, .. } => Some((key, 0)),
        Write::Record { .. } | Write::Forget { .. } | Write::Fact { .. } => None,
    }
}
