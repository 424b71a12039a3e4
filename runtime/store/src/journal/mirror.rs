//! The two files of the journal, which hold the same pages at the same positions.

use std::io;
use std::ops::Range;
use std::sync::Arc;

use redb::StorageBackend as _;

use super::page::{self, Header, PAGE, Page};
use crate::medium::Medium;
use crate::meter::{Meter, Metered};

/// The open files. A file that cannot be opened or created is represented by the kind of its error.
#[derive(Debug)]
pub(super) struct Mirror([Result<Metered, io::ErrorKind>; 2]);

/// The outcome of comparing one file with the other.
#[derive(Debug, Default)]
pub(crate) struct Healed {
    /// Number of pages that were damaged or missing.
    pub(crate) damaged: usize,
    /// The reason why the file is still incomplete.
    pub(crate) error: Option<io::Error>,
}

impl Mirror {
    /// Opens the files, and creates those that are missing.
    pub(super) fn open(medium: &dyn Medium, meter: &Arc<Meter>) -> Self {
        let open = |copy| medium.open_journal(copy).map(|file| Metered::new(file, meter.clone()));
        Self([0, 1].map(|copy| open(copy).map_err(|error| error.kind())))
    }

    /// Opens the files again. A file stays open if that fails, as it does while descriptors are short.
    pub(super) fn reopen(&mut self, medium: &dyn Medium, meter: &Arc<Meter>) {
        for (old, new) in self.0.iter_mut().zip(Self::open(medium, meter).0) {
            if new.is_ok() || matches!(new, Err(io::ErrorKind::StorageFull)) {
                *old = new;
            }
        }
    }

    /// Returns an error if neither file is open.
    pub(super) fn check_open(&self) -> io::Result<()> {
        self.file(0).or_else(|_| self.file(1)).map(drop)
    }

    /// Returns the number of pages in the longer file.
    pub(super) fn pages(&self) -> usize {
        let bytes = self.0.iter().flatten().filter_map(|file| file.len().ok()).max().unwrap_or(0);
        usize::try_from(bytes / PAGE as u64).unwrap_or(0)
    }

    /// Returns the newer of the intact pages at a position.
    pub(super) fn read(&self, position: usize) -> Option<(Header, Page)> {
        newer(&self.read_both(position)).copied()
    }

    /// Durably writes pages to both files, and returns the result for each. The second write starts when the first is
    /// durable, so a power cut tears a page in at most one file.
    pub(super) fn write(&self, positions: &[usize], page: impl Fn(usize) -> io::Result<Page>) -> [io::Result<()>; 2] {
        [0, 1].map(|copy| {
            let file = self.file(copy)?;
            for (index, position) in positions.iter().enumerate() {
                file.write(offset(*position), &page(index)?)?;
            }
            file.sync_data()
        })
    }

    /// Appends blank pages to the open files, or to none of them. Merely allocating them would make the file system
    /// commit its own journal at each first write.
    pub(super) fn extend(&self, positions: Range<usize>, blank: &Page) -> io::Result<()> {
        self.check_open()?;

        let files = || self.0.iter().flatten();
        let fill = |file: &Metered| positions.clone().try_for_each(|position| file.write(offset(position), blank));
        // Nothing is synced until both have space, so that attempts on a full disk cause no wear.
        let extended = files().try_for_each(fill).and_then(|()| files().try_for_each(Metered::sync_data));
        extended.inspect_err(|_| self.truncate(positions.start))
    }

    /// Releases the space beyond a number of pages.
    pub(super) fn truncate(&self, pages: usize) {
        for file in self.0.iter().flatten().filter(|file| file.len().is_ok_and(|len| len > offset(pages))) {
            // Surplus pages are harmless.
            let _ = file.set_len(offset(pages));
        }
    }

    /// Overwrites each damaged or outdated page with that of the other file, or with a blank one.
    pub(super) fn heal(&self, pages: usize, blank: &Page) -> [Healed; 2] {
        let mut outcomes = [Healed::default(), Healed::default()];
        let mut needs_sync = [false; 2];
        for position in 0..pages {
            let found = self.read_both(position);
            let wanted = newer(&found).map_or(blank, |(_, page)| page);
            for (copy, outcome) in outcomes.iter_mut().enumerate() {
                if found[copy].as_ref().is_none_or(|(_, page)| page != wanted) {
                    outcome.damaged += usize::from(found[copy].is_none());
                    match self.file(copy).and_then(|file| file.write(offset(position), wanted)) {
                        Ok(()) => needs_sync[copy] = true,
                        Err(error) => outcome.error = Some(error),
                    }
                }
            }
        }

        for (copy, outcome) in outcomes.iter_mut().enumerate().filter(|(copy, _)| needs_sync[*copy]) {
            if let Err(error) = self.file(copy).and_then(Metered::sync_data) {
                outcome.error = Some(error);
            }
        }
        outcomes
    }

    /// Makes durable what a killed process has left in the page cache, before a new frame builds on it.
    pub(super) fn sync(&self) {
        // The next write reports a failing disk.
        self.0.iter().flatten().for_each(|file| drop(file.sync_data()));
    }

    fn read_both(&self, position: usize) -> [Option<(Header, Page)>; 2] {
        [0, 1].map(|copy| {
            let mut bytes = [0; PAGE];
            self.file(copy).ok()?.read(offset(position), &mut bytes).ok()?;
            Some((page::decode(&bytes)?.0, bytes))
        })
    }

    fn file(&self, copy: usize) -> io::Result<&Metered> {
        self.0[copy].as_ref().map_err(|kind| io::Error::from(*kind))
    }
}

fn newer(pages: &[Option<(Header, Page)>; 2]) -> Option<&(Header, Page)> {
    pages.iter().flatten().max_by_key(|(header, _)| (header.sequence, header.kind))
}

fn offset(position: usize) -> u64 {
    position as u64 * PAGE as u64
}
