//! Determines the contents of a store with a journal from the files that are usable.

use super::journaled::{ERASING_FACT, IMPORTED_FACT, Journaled};
use super::stamp::{self, Digests, Stamp};
use super::{Corruption, Disk, FROM_NEWER_AGENT, Loaded};
use crate::error::OpenError;
use crate::internal::{Finding, Follow};
use crate::journal::{Journal, Replayed};
use crate::rows::{RowKey, Rows, number};
use crate::state::RESERVED_FACT;

const LOST_WRITES: &str = "both copies of the journal are damaged or missing, so recent changes may be lost";
const LOST_IN_ROLLBACK: &str = "an earlier version ran on an outdated file, so the changes before its start are lost";

impl Disk {
    /// Like [`load`](Self::load), for a store that has or gets a journal.
    pub(crate) fn recover(&mut self, follow: Follow) -> Result<Result<Option<Loaded>, Corruption>, OpenError> {
        let (mut database, damage) = match self.read_rows()? {
            Ok(found) => (found.map(|(rows, _)| rows), None),
            Err(damage) => (None, Some(damage)),
        };
        let stamp = database.as_mut().and_then(Stamp::take);
        let reserved = database.as_ref().and_then(|rows| number(rows, RESERVED_FACT));
        let is_foreign = stamp.as_ref().is_none_or(|stamp| stamp.reserved != reserved);

        let fallback = stamp.as_ref().map(|stamp| stamp.head).zip(database.as_ref());
        let opened = Journal::open(&*self.medium, &self.meter, fallback);
        let (journal, replayed) = opened.map_err(|error| self.open_error("open its journal", error))?;
        let mut journaled = Journaled::new(journal, follow);
        let mut losses = Vec::new();

        if let Some(replayed) = &replayed {
            // After a clean stop, the database vouches for the last frame.
            let is_complete = stamp.as_ref().is_some_and(|it| it.digests.is_none() && it.head == replayed.head);
            losses.extend((replayed.has_gap && !is_complete).then(|| LOST_WRITES.to_owned()));
        }
        let found = match (replayed, database) {
            // redb falls back to its previous commit, which may be one that was already imported.
            (Some(replayed), Some(database)) if is_foreign && number(&replayed.rows, IMPORTED_FACT) != reserved => {
                journaled.journal.needs_snapshot = true;
                Ok(Some(mark_imported(import(replayed, database, stamp, &mut losses), reserved)))
            }
            (Some(replayed), Some(_)) => Ok(Some(replayed.rows)),
            (Some(replayed), None) => {
                self.report_unusable_database(damage, &mut losses)?;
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
        // Without space for the files, the database alone holds the store until `maintain` creates them.
        let _ = journaled.journal.reserve();
        if journaled.journal.exists() {
            self.database = None;
        }
        self.journaled = Some(journaled);

        let loaded = found.map(|rows| rows.map(Loaded::new));
        losses.extend(loaded.iter().flatten().flat_map(|loaded| loaded.unreadable.clone()));
        if let Some(journaled) = self.journaled.as_mut().filter(|_| !losses.is_empty()) {
            journaled.journal.needs_snapshot = true;
        }
        self.losses = losses;
        Ok(loaded)
    }

    fn report_unusable_database(
        &mut self,
        damage: Option<Corruption>,
        losses: &mut Vec<String>,
    ) -> Result<(), OpenError> {
        let why = damage.map_or_else(|| "it is missing".to_owned(), |damage| damage.0);
        if why.ends_with(FROM_NEWER_AGENT) {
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
    replayed.rows.insert(RowKey::fact(ERASING_FACT), Vec::new());
    replayed.rows
}

fn mark_imported(mut rows: Rows, reserved: Option<u64>) -> Rows {
    rows.extend(reserved.map(|reserved| (RowKey::fact(IMPORTED_FACT), reserved.to_le_bytes().into())));
    rows
}
