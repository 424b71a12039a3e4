//! Takes back the data that could not be read or decrypted at opening. All but [`is_incomplete`] may block.

use std::io;

use super::{Committed, Store};
use crate::batch::{Batch, Expect};
use crate::contents::{Contents, Loaded, Row};
use crate::disk::{Disk, Salvaged};
use crate::error::CommitError;
use crate::merge::{BASE_FACTS, Base, put_all};
use crate::report::{Finding, LOSS_FACT, UNREADABLE_FACT, loss_fact};
use crate::secrets::Secrets;
use crate::state::TOMBSTONES;
use crate::value::ReadFailure;

/// Name of the fact that the restore of a backup adds. The same transaction drops all bases.
const RESTORE_FACT: &str = "node.restore";

impl Store {
    /// Returns whether the store lacks rows of files that are unreadable. The absence of an object then proves nothing.
    pub fn is_incomplete(&self) -> bool {
        self.fact(UNREADABLE_FACT).is_some()
    }

    /// Returns whether [`take_back`](Self::take_back) has files to read.
    pub fn has_unread(&self) -> bool {
        !self.disk().unread().is_ok_and(|numbers| numbers.is_empty()) || self.is_incomplete()
    }

    /// Reads the unread files again, and merges their rows into the store, in which later writes take precedence. `prepare`
    /// can change the rows before they are added, and must not wait for the store's disk.
    pub fn take_back(&self, prepare: &dyn Fn(&mut Contents)) {
        let numbers = self.disk().unread().unwrap_or_default();
        if !numbers.is_empty() && self.facts(BASE_FACTS).is_empty() && self.fact(RESTORE_FACT).is_some() {
            // A backup has replaced the state that the files belong to. The next call repeats a failed removal.
            let _ = self.abandon_unread();
            return;
        }

        // The set that the opening has just given up on can wait for the next call.
        let skipped = self.disk().kept.take().map(|(number, _)| number);

        // A newer set may hold the base of an older one.
        for number in numbers.iter().rev().filter(|number| Some(**number) != skipped) {
            self.take_back_set(*number, prepare);
        }
        self.update_facts(&mut self.disk());
    }

    /// Gives up the unread files, and erases them.
    ///
    /// # Errors
    /// Fails if they cannot be removed.
    pub fn abandon_unread(&self) -> io::Result<()> {
        let mut disk = self.disk();
        for number in disk.unread()? {
            disk.discard_unread(number)?;
        }

        let stale = self.without_facts(self.without_facts(Batch::new(), BASE_FACTS), TOMBSTONES);
        if self.is_incomplete() || !stale.is_empty() {
            self.apply_and_write(&mut disk, stale.drop_fact(UNREADABLE_FACT));
        }
        Ok(())
    }

    /// Reads the key file again if objects are locked, and adds those that it decrypts. Returns whether any stay locked.
    pub fn unlock(&self) -> bool {
        let mut disk = self.disk();
        let objects = disk.unlock();
        if !objects.is_empty() {
            let batch = put_all(&self.read(), Batch::new(), Contents { objects, ..Contents::default() });
            self.apply_and_write(&mut disk, batch);
        }
        !disk.secrets.locked.is_empty()
    }

    /// Applies a batch in memory, and leaves it to the next transaction that succeeds. It is for objects that every start
    /// creates again.
    ///
    /// # Errors
    /// Fails if a precondition is not met.
    pub fn apply_unwritten(&self, batch: Batch) -> Result<Committed, CommitError> {
        self.apply_in_memory(&mut self.disk(), batch)
    }

    /// Deletes the objects whose bodies are damaged in both copies, and records the loss. Returns whether there were
    /// any. It deletes nothing while the disk fails reads.
    pub(super) fn drop_damaged(&self, disk: &mut Disk) -> bool {
        let mut batch = Batch::new();
        let mut names = Vec::new();
        for error in self.contents().objects.iter().filter_map(|object| self.load(object).err()) {
            if !matches!(error.cause, ReadFailure::Damaged) {
                return false;
            }
            names.push(error.key.to_string());
            batch = batch.delete(error.key, Expect::Any);
        }
        if names.is_empty() {
            return false;
        }

        let description = format!("{}: both copies of {} were damaged", disk.medium().name(), names.join(", "));
        let loss = loss_fact(self.fact(LOSS_FACT).as_deref(), &description);
        self.apply_and_write(disk, batch.fact(LOSS_FACT, loss));
        true
    }

    fn take_back_set(&self, number: u64, prepare: &dyn Fn(&mut Contents)) {
        // A failing disk is slow, so transactions continue during the reading. One of them may move the files.
        let location = self.disk().location(number);
        let medium = self.disk().medium().open_unread(location);
        let known = Base::load(&self.read(), number).progress;
        let salvaged = medium.ok().and_then(|medium| Salvaged::read(medium, known));
        let Some(Salvaged { loaded, progress, is_final, is_damaged }) = salvaged else {
            return;
        };

        let mut disk = self.disk();
        let numbers = disk.unread().unwrap_or_default();
        let mut base = Base::load(&self.read(), number);
        if disk.location(number) != location || !numbers.contains(&number) || !(is_final || progress > base.progress) {
            return;
        }

        let name = disk.medium().name();
        let was_partial = !base.progress.seems_complete;
        let mut batch = Batch::new();
        // Files that have decayed since the last reading must not undo its rows.
        if let Some(loaded) = loaded.filter(|_| progress.head >= base.progress.head && (was_partial || !is_damaged)) {
            let Some(found) = self.decrypt(&mut disk, loaded, &base) else { return };
            let (deletions, mut added) = base.changes(&self.read().all_rows(), &found);
            // The base of a set that has been taken back meanwhile would count as a loss.
            let is_needed = |name: &str| numbers.iter().any(|it| *it < number && Base::fact_name(*it) == name);
            added.facts.retain(|(name, _)| !name.starts_with(BASE_FACTS) || is_needed(name));
            prepare(&mut added);

            base = Base::new(progress, &found);
            // Each body is then freed as soon as the batch has its copy.
            drop(found);
            batch = put_all(&self.read(), deletions, added);
        } else if !is_final {
            return;
        }

        for newer in numbers.into_iter().filter(|newer| *newer > number) {
            let mut newer_base = Base::load(&self.read(), newer);
            newer_base.add_older(&base);
            batch = batch.fact(&Base::fact_name(newer), newer_base.to_bytes());
        }
        if is_final && was_partial && is_damaged {
            batch = self.with_loss(batch, &name);
        } else if is_final && was_partial {
            disk.findings.push(Finding::Repaired(format!("{name}: took back the state that was unreadable")));
        }

        base.progress.seems_complete |= is_final;
        if self.apply_in_memory(&mut disk, batch.fact(&Base::fact_name(number), base.to_bytes())).is_err() {
            return;
        }
        if is_final && location != number {
            disk.reuse_unmoved();
        }

        // The files stay until their rows have two other copies. The next call repeats a failed removal.
        if self.write_all(&mut disk) && is_final {
            self.maintain_disk(&mut disk);
            if disk.has_journal() {
                let _ = disk.discard_unread(number);
            }
        }
    }

    /// Returns the rows of `loaded`, and passes those that stay encrypted to the locked objects. Returns `None` if a
    /// key is unavailable that an earlier reading had, because its objects would count as deleted.
    fn decrypt(&self, disk: &mut Disk, mut loaded: Loaded, base: &Base) -> Option<Vec<Row>> {
        let mut secrets = Secrets::unlock(disk.medium(), &mut loaded);
        if secrets.locked.keys().any(|key| base.has_object(key)) {
            return None;
        }

        disk.secrets.is_encrypted |= secrets.is_encrypted;
        for (key, bytes) in std::mem::take(&mut secrets.locked) {
            if self.object(&key).is_none() {
                disk.secrets.locked.insert(key, bytes);
                disk.secrets.lock_reason.clone_from(&secrets.lock_reason);
            }
        }

        let mut rows = Vec::new();
        loaded.objects.into_iter().for_each(|object| rows.push(Row::Object(object.key.clone(), Some(object))));
        loaded.records.into_iter().for_each(|(uid, record)| rows.push(Row::Record(uid, Some(record))));
        loaded.facts.into_iter().for_each(|(name, value)| rows.push(Row::Fact(name, Some(value))));
        Some(rows)
    }

    /// Makes [`UNREADABLE_FACT`] and the bases match the sets of unread files.
    fn update_facts(&self, disk: &mut Disk) {
        let Ok(numbers) = disk.unread() else { return };
        let name = disk.medium().name();
        let is_partial = |number: &u64| !Base::load(&self.read(), *number).progress.seems_complete;

        let mut batch = Batch::new();
        for (fact, _) in self.facts(BASE_FACTS) {
            if let Some(gone) = fact[BASE_FACTS.len()..].parse::<u64>().ok().filter(|it| !numbers.contains(it)) {
                batch = if is_partial(&gone) { self.with_loss(batch, &name) } else { batch }.drop_fact(&fact);
            }
        }

        match numbers.last().map(|newest| Base::fact_name(*newest)) {
            // A power cut has interrupted the start that kept the files.
            Some(fact) if self.fact(&fact).is_none() => batch = batch.fact(&fact, Base::default().to_bytes()),
            Some(_) => {}
            None => batch = self.without_facts(batch, TOMBSTONES),
        }
        match (numbers.iter().any(is_partial), self.is_incomplete()) {
            (true, false) => {
                let description = format!("{name}: the disk fails to read the agent's state, so objects are missing");
                batch = batch.fact(UNREADABLE_FACT, loss_fact(None, &description));
            }
            (false, true) => batch = batch.drop_fact(UNREADABLE_FACT),
            _ => {}
        }
        if !batch.is_empty() {
            self.apply_and_write(disk, batch);
        }
    }

    fn without_facts(&self, batch: Batch, prefix: &str) -> Batch {
        self.facts(prefix).iter().fold(batch, |batch, (name, _)| batch.drop_fact(name))
    }

    fn with_loss(&self, batch: Batch, name: &str) -> Batch {
        let description = format!("{name}: the files that were unreadable are damaged or missing");
        batch.fact(LOSS_FACT, loss_fact(self.fact(LOSS_FACT).as_deref(), &description))
    }

    /// Applies a batch without preconditions. [`Store::advance`] repeats a failed write.
    fn apply_and_write(&self, disk: &mut Disk, batch: Batch) {
        if self.apply_in_memory(disk, batch).is_ok() {
            self.write_all(disk);
        }
    }

    fn apply_in_memory(&self, disk: &mut Disk, batch: Batch) -> Result<Committed, CommitError> {
        disk.invalidate();

        let mut state = self.write();
        // The deletions of a merge need no tombstones: a later frame may create the object again.
        let unreadable = state.facts.remove(UNREADABLE_FACT);
        let plan = state.plan(batch);
        if let Some(value) = unreadable {
            state.facts.insert(UNREADABLE_FACT.into(), value);
        }

        let plan = plan?;
        disk.secrets.written(&plan.rows);
        state.has_unwritten_batch = true;

        let objects = state.apply(plan);
        Ok(self.committed(state, objects))
    }

    /// Writes the batches that are in memory only, and returns whether they are durable.
    fn write_all(&self, disk: &mut Disk) -> bool {
        let is_written = disk.commit(&[], || self.read().all_rows(), &|| ()).is_ok();
        let mut state = self.write();
        state.has_unwritten_batch &= !is_written;
        state.evict(&mut disk.evictable);
        is_written
    }
}
