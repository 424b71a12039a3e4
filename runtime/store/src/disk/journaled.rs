//! Writes to a store with a journal. The journal holds the state, and the database follows it for earlier agents.

use std::io;

use super::stamp::{self, Stamp};
use super::{Disk, Follow, tables};
use crate::contents::Row;
use crate::error::{DiskError, is_fault, lacks_body};
use crate::journal::{Journal, OnDurable};
use crate::key::ObjectKey;
use crate::report::Finding;
use crate::rows::{self, Detail, Edit, RESERVED_FACT, RowKey, Rows};
use crate::value::Value;

/// Name of the fact with the reserved version of the last database that was imported into the journal.
pub(super) const IMPORTED_FACT: &str = "store.imported";
/// Name of the fact that exists while unused pages may hold Secrets in plain text or under an old key.
pub(super) const ERASING_FACT: &str = "store.erasing";

/// The journal of a store, and its relation to the database.
#[derive(Debug)]
pub(super) struct Journaled {
    pub(super) journal: Journal,
    pub(super) follow: Follow,
    /// Whether a rollback to a version without a journal is ruled out, so that the database may lack large rows.
    pub(super) may_omit: bool,
    /// The two facts above, which every snapshot repeats.
    facts: Rows,
    /// The stamp's `head`, unless the last update of the database failed.
    followed: Option<u64>,
    /// The stamp's `reserved`.
    reserved: Option<u64>,
}

impl Journaled {
    pub(super) fn new(journal: Journal, follow: Follow) -> Self {
        let may_omit = follow == Follow::Periodically;
        Self { journal, follow, may_omit, facts: Rows::new(), followed: None, reserved: None }
    }

    fn omits_large_rows(&self) -> bool {
        self.may_omit && self.journal.is_large()
    }

    fn follows_every_commit(&self) -> bool {
        self.follow == Follow::EveryCommit && !self.omits_large_rows()
    }

    /// Takes note of the rows with which the store starts.
    pub(super) fn adopt(&mut self, rows: &Rows) {
        self.journal.measure(rows);
        let keys = [IMPORTED_FACT, ERASING_FACT].map(RowKey::fact);
        self.facts = keys.into_iter().filter_map(|key| Some((key.clone(), rows.get(&key)?.clone()))).collect();
    }
}

impl Disk {
    pub(crate) fn has_journal(&self) -> bool {
        self.journaled.as_ref().is_some_and(|journaled| journaled.journal.exists())
    }

    /// Durably writes a transaction. `all` returns the rows before it, in case that everything has to be written.
    pub(crate) fn commit(
        &mut self,
        rows: &[Row],
        all: impl FnOnce() -> Vec<Row>,
        on_durable: OnDurable<'_>,
    ) -> Result<(), DiskError> {
        self.move_unread().map_err(|error| self.error(error.into()))?;

        // If two rows have the same key, the later one wins. A replaced body is not read, so its deletion cannot fail.
        let is_written =
            |key: &ObjectKey| rows.iter().any(|row| matches!(row, Row::Object(written, _) if written == key));
        let all = || {
            let mut all = all();
            all.retain(|row| !matches!(row, Row::Object(key, Some(it)) if it.summary().is_some() && is_written(key)));
            all.extend_from_slice(rows);
            all
        };
        match (self.has_journal(), self.is_open()) {
            (true, _) => self.with_journal(|disk, journaled| disk.append(journaled, rows, all, on_durable)),
            (false, true) => self.write(rows),
            (false, false) => self.rebuild(&all()),
        }
    }

    /// Sets when the database is updated, and updates it if that is a change.
    pub(crate) fn set_follow(&mut self, follow: Follow) -> Result<(), DiskError> {
        self.with_journal(|disk, journaled| {
            let is_changed = std::mem::replace(&mut journaled.follow, follow) != follow;
            journaled.may_omit |= follow == Follow::Periodically;
            if journaled.journal.exists() && (is_changed || journaled.followed.is_none()) {
                disk.update_database(journaled, None)?;
            }
            Ok(())
        })
    }

    /// Returns whether a copy is known to be incomplete.
    pub(crate) fn needs_maintenance(&self) -> bool {
        self.journaled.as_ref().is_some_and(|it| it.journal.needs_healing || it.followed.is_none())
    }

    /// Returns whether a body may be damaged in both copies.
    pub(crate) fn may_have_damaged_body(&self) -> bool {
        self.journaled.as_ref().is_some_and(|it| it.journal.may_have_damaged_body())
    }

    /// Verifies and repairs the journal, and updates the database. The outcome is added to `findings`.
    pub(crate) fn maintain(&mut self, all: &[Row]) {
        if let Err(error) = self.move_unread() {
            let error = self.error(error.into());
            return self.findings.push(Finding::Unprotected(error.to_string()));
        }

        let maintained = self.with_journal(|disk, journaled| {
            let rows = disk.repair_journal(journaled, all)?;
            if journaled.followed != Some(journaled.journal.head) {
                disk.update_database(journaled, rows)?;
            }
            Ok(())
        });
        self.findings.extend(maintained.err().map(|error| Finding::Unprotected(error.to_string())));
    }

    /// Like [`encrypt`](Self::encrypt), for the journal and the database.
    pub(super) fn encrypt_journal(&mut self, all: impl FnOnce() -> Vec<Row>) -> Result<(), DiskError> {
        self.with_journal(|disk, journaled| {
            let erasing = RowKey::fact(ERASING_FACT);
            let was_encrypted = disk.secrets.is_encrypted;
            if was_encrypted && !disk.secrets.uses_old_key && !journaled.facts.contains_key(&erasing) {
                return disk.medium.erase_retired();
            }

            journaled.facts.insert(erasing.clone(), Value::Inline(Vec::new()));
            disk.secrets.is_encrypted = true;
            disk.snapshot(journaled, &all()).inspect_err(|_| disk.secrets.is_encrypted = was_encrypted)?;
            disk.secrets.uses_old_key = false;
            journaled.journal.erase_free()?;
            disk.write_database(journaled, None, None)?;

            journaled.facts.remove(&erasing);
            journaled.journal.append(&[(erasing, None)], &|| ())?;
            disk.update_database(journaled, None)
        })
    }

    /// Runs `work` if the store has or gets a journal.
    fn with_journal(
        &mut self,
        work: impl FnOnce(&mut Self, &mut Journaled) -> io::Result<()>,
    ) -> Result<(), DiskError> {
        let Some(mut journaled) = self.journaled.take() else { return Ok(()) };
        let result = work(self, &mut journaled);
        journaled.journal.record_staleness(&*self.medium);
        self.journaled = Some(journaled);
        result.map_err(|error| self.error(error.into()))
    }

    fn append(
        &mut self,
        journaled: &mut Journaled,
        rows: &[Row],
        all: impl FnOnce() -> Vec<Row>,
        on_durable: OnDurable<'_>,
    ) -> io::Result<()> {
        self.secrets.prepare(&*self.medium, rows)?;
        let edits: Vec<Edit> = self.secrets.encode_rows(rows).collect::<Result<_, _>>()?;

        let is_followed = journaled.followed == Some(journaled.journal.head);
        // After a power cut during a trial, an earlier agent may read only the database.
        let on_durable: OnDurable<'_> = if journaled.follow == Follow::Periodically { on_durable } else { &|| () };
        let mut appended = journaled.journal.append(&edits, on_durable)?;
        if appended.is_none() {
            let all = all();
            let mut result = self.snapshot(journaled, &all);
            // The files may have been opened for reading only.
            if result.as_ref().is_err_and(is_fault) {
                journaled.journal.reopen(&*self.medium, &self.meter);
                result = self.snapshot(journaled, &all);
            }
            match result {
                Err(error) if lacks_body(&error) => {
                    appended = Some(journaled.journal.append(&edits, on_durable)?.ok_or(error)?)
                }
                result => result?,
            }
        }

        let is_appended = appended.is_some();
        self.locate(&journaled.journal, rows, appended.unwrap_or_default());
        self.secrets.written(rows);
        self.meter.transaction();

        let is_due = journaled.follows_every_commit();
        if is_due && !(is_followed && is_appended && self.repeat_in_database(journaled, edits)) {
            // The transaction is durable regardless. `maintain` retries, and reports the error.
            let _ = self.update_database(journaled, None);
        }
        Ok(())
    }

    fn snapshot(&mut self, journaled: &mut Journaled, rows: &[Row]) -> io::Result<()> {
        self.secrets.prepare(&*self.medium, rows)?;
        self.evictable.clear();

        let facts = journaled.facts.iter().map(|(key, value)| Ok((key.clone(), value.inline().map(Vec::from))));
        let placed = journaled.journal.snapshot(facts.chain(self.secrets.encode_store(rows)))?;
        self.locate(&journaled.journal, rows, placed);
        self.secrets.bodies.retain_replaced(journaled.journal.head);
        Ok(())
    }

    /// Makes both files complete. Returns their rows, if it has read them.
    fn repair_journal(&mut self, journaled: &mut Journaled, all: &[Row]) -> io::Result<Option<Rows>> {
        journaled.journal.reopen(&*self.medium, &self.meter);
        if !journaled.journal.exists() {
            // The database has been the only copy, and must not be imported over what follows.
            let reserved = all.iter().rev().find_map(|row| match row {
                Row::Fact(name, Some(value)) if &**name == RESERVED_FACT => Some(Value::Inline(value.to_vec())),
                _ => None,
            });
            journaled.facts.extend(reserved.map(|value| (RowKey::fact(IMPORTED_FACT), value)));
        }

        let mut rows = journaled.journal.read();
        rows.take_if(|_| journaled.journal.is_sparse() || journaled.journal.needs_snapshot);
        if rows.is_none()
            && let Err(error) = self.snapshot(journaled, all)
        {
            journaled.journal.move_to_new_pages(error)?;
            self.snapshot(journaled, all)?;
        }
        if journaled.journal.is_sparse() {
            // The first snapshot has freed the start of the files for this one.
            self.snapshot(journaled, all)?;
            journaled.journal.shrink()?;
        }

        for (copy, healed) in journaled.journal.heal()?.into_iter().enumerate() {
            let name = self.medium.journal_name(copy);
            self.findings.extend(match (healed.error, healed.damaged) {
                (Some(error), _) => Some(Finding::Unprotected(DiskError { name, error }.to_string())),
                (None, 0) => None,
                (None, pages) => Some(Finding::Repaired(format!("{name}: rewrote {pages} damaged or missing pages"))),
            });
        }

        // A page that is in use could not be read or repaired.
        if journaled.journal.needs_snapshot {
            self.snapshot(journaled, all)?;
            return Ok(None);
        }
        Ok(rows)
    }

    /// Writes the journal's last transaction to the open database, and returns whether that succeeded.
    fn repeat_in_database(&mut self, journaled: &mut Journaled, mut edits: Vec<Edit>) -> bool {
        let key = RowKey::fact(RESERVED_FACT);
        if let Some((_, value)) = edits.iter().rfind(|edit| edit.0 == key) {
            journaled.reserved = value.as_deref().and_then(rows::to_number);
        }
        let head = journaled.journal.head;
        edits.push(Stamp { head, reserved: journaled.reserved, digests: None, omitted: Vec::new() }.to_edit());

        let is_written =
            self.database.as_ref().is_some_and(|it| tables::write(it, &mut edits.into_iter().map(Ok)).is_ok());
        journaled.followed = is_written.then_some(head);
        self.renew_reserve();
        is_written
    }

    /// Gives the database the journal's rows, which are read unless they are passed.
    fn update_database(&mut self, journaled: &mut Journaled, rows: Option<Rows>) -> io::Result<()> {
        // redb verifies a file only when it opens it, and may panic on later damage.
        self.database = None;
        let old = self.read_rows(Detail::Digests).ok().and_then(Result::ok).flatten();
        let is_sparse = old.as_ref().is_some_and(|(rows, size)| {
            let has_large_rows = rows.iter().any(|(key, value)| key.is_large(value.size()));
            tables::is_sparse(rows, *size) || (has_large_rows && journaled.omits_large_rows())
        });
        let old = old.map(|(rows, _)| rows).filter(|_| self.database.is_some());

        self.write_database(journaled, old, rows)?;
        if is_sparse {
            let followed = journaled.followed;
            // Without space for a new file, the old one stays valid.
            let _ = self.write_database(journaled, None, None);
            journaled.followed = followed;
        }
        Ok(())
    }

    /// Changes the open database from the rows `old` to those of the journal. Without `old`, it replaces and erases the
    /// file.
    fn write_database(&mut self, journaled: &mut Journaled, old: Option<Rows>, new: Option<Rows>) -> io::Result<()> {
        journaled.followed = None;
        let open = self.database.take().filter(|_| old.is_some());
        let mut new =
            new.or_else(|| journaled.journal.read()).ok_or_else(|| io::Error::other("its journal is damaged"))?;

        let head = journaled.journal.head;
        let is_followed = journaled.follows_every_commit();
        let mut omitted = Vec::new();
        if journaled.omits_large_rows() {
            let large = new.iter().filter(|(key, value)| key.is_large(value.size()));
            omitted.extend(large.map(|(key, value)| (key.clone(), value.digest())));
        }
        for (key, _) in &omitted {
            new.remove(key);
        }

        journaled.reserved = rows::number(&new, RESERVED_FACT);
        let digests = (!is_followed).then(|| stamp::digests(&new));
        let stamp = Stamp { head, reserved: journaled.reserved, digests, omitted };
        let old = old.unwrap_or_default();
        let edits = &mut rows::difference(&old, &new).chain([Ok(stamp.to_edit())]);
        let written = match open {
            Some(database) => tables::write(&database, edits).map(|()| database),
            None => self.create_database(edits).and_then(|database| self.publish(database, true)),
        };
        let database = written.inspect_err(|_| self.medium.discard()).map_err(|error| self.error(error).error)?;
        self.database = is_followed.then_some(database);
        self.renew_reserve();

        journaled.followed = Some(head);
        self.medium.erase_retired()
    }
}
