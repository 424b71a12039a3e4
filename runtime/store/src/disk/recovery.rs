//! Determines the contents of a store with a journal from the files that are usable.

use super::journaled::{ERASING_FACT, IMPORTED_FACT, Journaled};
use super::stamp::{self, Digests, Stamp};
use super::{Corruption, Disk, Follow, Progress};
use crate::contents::Loaded;
use crate::error::{OpenError, is_fault};
use crate::journal::{Fallback, Journal, Replayed};
use crate::report::Finding;
use crate::rows::{Detail, RESERVED_FACT, RowKey, Rows, number};
use crate::secrets::Stubs;
use crate::value::Value;

const LOST_WRITES: &str = "both copies of the journal are damaged or missing, so recent changes may be lost";
const LOST_IN_ROLLBACK: &str = "an earlier version ran on an outdated file, so the changes before its start are lost";

/// The effect of read errors on a [`Reading`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Coverage {
    /// No unreadable part can hold the only copy of a row.
    Whole,
    /// An unreadable part could hold the only copy of a row, but nothing indicates that it does.
    Unconfirmed,
    /// Rows are missing that an unreadable part may hold.
    Partial,
}

/// The outcome of one attempt to read the files.
pub(super) struct Reading {
    pub(super) found: Result<Option<Rows>, Corruption>,
    /// The objects whose rows have been taken out of `found`.
    pub(super) stubs: Stubs,
    pub(super) journaled: Journaled,
    pub(super) coverage: Coverage,
    pub(super) progress: Progress,
    pub(super) losses: Vec<String>,
    /// The reason why the rows are from the journal alone.
    pub(super) unusable_database: Option<Corruption>,
}

impl Disk {
    /// Like [`load`](Self::load) and [`decrypt`](Self::decrypt), for a store that has or gets a journal.
    pub(crate) fn recover(&mut self, follow: Follow) -> Result<Result<Option<Loaded>, Corruption>, OpenError> {
        let Reading { found, stubs, mut journaled, mut losses, unusable_database, .. } = self.read_or_keep(follow)?;
        if let Some(why) = unusable_database {
            self.report_unusable_database(&why, &mut losses)?;
        }

        // Without space for the files, the database alone holds the store until `maintain` creates them.
        let _ = journaled.journal.reserve();
        if journaled.journal.exists() {
            self.database = None;
        }

        let mut loaded = found.map(|rows| rows.map(Loaded::new));
        if let Ok(Some(loaded)) = &mut loaded {
            self.secrets.open(&*self.medium, loaded, stubs);
        }

        losses.extend(loaded.iter().flatten().flat_map(|loaded| loaded.unreadable.clone()));
        journaled.journal.needs_snapshot |= !losses.is_empty();
        self.journaled = Some(journaled);
        self.losses = losses;
        Ok(loaded)
    }

    /// Reads all files. Each row of the result is in memory or has a stub.
    pub(super) fn read(&mut self, follow: Follow) -> Result<Reading, OpenError> {
        let outline = self.read_files(follow, Detail::SmallValues)?;
        self.complete(outline)
    }

    /// Adds the large values to a reading that lacks them.
    pub(super) fn complete(&mut self, mut reading: Reading) -> Result<Reading, OpenError> {
        if self.resolve(&mut reading) {
            return Ok(reading);
        }

        // A value is only in the database, or the disk has not returned it a second time.
        let follow = reading.journaled.follow;
        drop(reading);
        self.secrets.bodies.sweep();
        self.read_files(follow, Detail::Whole)
    }

    /// Reads all files, and overwrites no row in them.
    pub(super) fn read_files(&mut self, follow: Follow, detail: Detail) -> Result<Reading, OpenError> {
        self.database = None;
        let failed_reads = self.meter.failed_reads();
        let (stored, is_database_unread) = match self.read_rows(detail) {
            Err(OpenError::Io { error, .. }) if is_fault(&error) => (Err(Corruption::Damaged(error.to_string())), true),
            stored => (stored?, self.meter.failed_reads() > failed_reads),
        };
        let (mut database, damage) = match stored {
            Ok(found) => (found.map(|(rows, _)| rows), None),
            Err(damage) => (None, Some(damage)),
        };
        let stamp = database.as_mut().and_then(Stamp::take);
        let reserved = database.as_ref().and_then(|rows| number(rows, RESERVED_FACT));
        let is_foreign = stamp.as_ref().is_none_or(|stamp| stamp.reserved != reserved);

        let fallback = stamp.as_ref().zip(database.as_ref());
        let fallback = fallback.map(|(stamp, rows)| Fallback { head: stamp.head, rows, omitted: &stamp.omitted });
        let opened = Journal::open(&*self.medium, &self.meter, fallback, detail);
        let (journal, replayed) = opened.map_err(|error| self.open_error("open its journal", error))?;
        let mut journaled = Journaled::new(journal, follow);
        journaled.may_omit |= !is_foreign && stamp.as_ref().is_some_and(|stamp| !stamp.omitted.is_empty());
        let mut losses = Vec::new();

        if let Some(replayed) = &replayed {
            // After a clean stop, the database vouches for the last frame.
            let is_complete = stamp.as_ref().is_some_and(|it| it.digests.is_none() && it.head == replayed.head);
            losses.extend((replayed.has_gap && !is_complete).then(|| LOST_WRITES.to_owned()));
        }

        let is_journal_unread = journaled.journal.has_unread_page();
        let has_gap = replayed.is_none() || !losses.is_empty() || (is_journal_unread && journaled.journal.is_uneven());
        let coverage = match (is_journal_unread || is_database_unread, has_gap) {
            (false, _) => Coverage::Whole,
            (true, false) => Coverage::Unconfirmed,
            (true, true) => Coverage::Partial,
        };
        let progress = Progress {
            seems_complete: !has_gap,
            head: journaled.journal.head,
            pages: replayed.as_ref().map_or(0, |replayed| replayed.used.len() as u64),
        };

        let mut unusable_database = None;
        let found = match (replayed, database) {
            // redb falls back to its previous commit, which may be one that was already imported.
            (Some(replayed), Some(database)) if is_foreign && number(&replayed.rows, IMPORTED_FACT) != reserved => {
                journaled.journal.needs_snapshot = true;
                Ok(Some(mark_imported(import(replayed, database, stamp, &mut losses), reserved)))
            }
            (Some(replayed), Some(_)) => Ok(Some(replayed.rows)),
            (Some(replayed), None) => {
                unusable_database = Some(damage.unwrap_or_else(|| Corruption::Damaged("it is missing".into())));
                Ok(Some(replayed.rows))
            }
            (None, Some(database)) => Ok(Some(mark_imported(database, reserved))),
            (None, None) => {
                losses.extend(journaled.journal.has_history().then(|| LOST_WRITES.to_owned()));
                damage.map_or(Ok(None), Err)
            }
        };

        if let Ok(Some(rows)) = &found {
            journaled.adopt(rows);
        }
        Ok(Reading { found, stubs: Stubs::default(), journaled, coverage, progress, losses, unusable_database })
    }

    fn report_unusable_database(&mut self, why: &Corruption, losses: &mut Vec<String>) -> Result<(), OpenError> {
        if matches!(why, Corruption::NewerFormat { .. }) {
            let kept_as = self.medium.set_aside().map_err(|error| self.open_error("set it aside", error))?;
            losses.push(format!("{why}, and is kept as {kept_as}"));
        } else {
            let name = self.medium.name();
            self.findings.push(Finding::Repaired(format!("{name}: {why}; its contents were read from the journal")));
        }
        Ok(())
    }
}

/// Combines the journal with a database that an earlier agent has written to.
fn import(mut replayed: Replayed, database: Rows, stamp: Option<Stamp>, losses: &mut Vec<String>) -> Rows {
    let base = match stamp {
        Some(Stamp { digests: Some(digests), .. }) => digests,
        Some(Stamp { head, .. }) => {
            // One frame may have been interrupted between the journal and the database, and was not acknowledged.
            losses.extend((replayed.head > head + 1).then(|| LOST_IN_ROLLBACK.to_owned()));
            stamp::digests(&replayed.rows)
        }
        // That agent found no usable database, so the absence of a row is not a deletion.
        None => Digests::new(),
    };

    stamp::merge(&base, database, &mut replayed.rows);
    // That agent may have encrypted Secrets that the old frames hold in plain text.
    replayed.rows.insert(RowKey::fact(ERASING_FACT), Value::Inline(Vec::new()));
    replayed.rows
}

fn mark_imported(mut rows: Rows, reserved: Option<u64>) -> Rows {
    rows.extend(reserved.map(|reserved| (RowKey::fact(IMPORTED_FACT), Value::number(reserved))));
    rows
}
