//! The two files of the journal, which hold the same pages at the same positions.

use std::cell::{Cell, RefCell};
use std::io;
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use crate::error::is_full;
use crate::medium::Medium;
use crate::meter::{Meter, Metered, READ_ATTEMPTS};
use crate::page::{self, Header, Kind, PAGE, Page};
use crate::value::ReadFailure;
use flate2::Decompress;

/// A page whose checksum is correct.
type Intact = (Header, Arc<Page>);

/// The two files.
#[derive(Debug)]
pub(super) struct Mirror {
    files: [io::Result<Arc<Metered>>; 2],
    pub(super) readers: Arc<Readers>,
    /// Whether each file may lack a frame that the other one has.
    pub(super) is_stale: [bool; 2],
    /// Whether any read has failed since the files were opened.
    pub(super) has_failed_read: Cell<bool>,
    /// Whether such a read was of a page that the other file cannot replace.
    pub(super) has_unread_page: Cell<bool>,
    /// The last page that was read. Its copy and most blank pages are equal to it, and need no checksum of their own.
    last: RefCell<Option<Intact>>,
}

/// The open files from which bodies are read, concurrently with transactions. The newest come last.
#[derive(Debug, Default)]
pub(super) struct Readers {
    files: Mutex<Vec<Arc<Metered>>>,
    /// The last decompressor. glibc cannot reuse its aligned block for the next one, so the heap would grow with each.
    spare: Mutex<Option<Decompress>>,
}

impl Readers {
    /// Returns a page of a frame from any file in which it is intact.
    pub(super) fn read(&self, position: usize, sequence: u64, index: usize) -> Result<Page, ReadFailure> {
        let files = self.files().clone();
        let is_wanted = |(header, _): (Header, &[u8])| {
            header.sequence == sequence && header.index == index && header.kind != Kind::Blank
        };

        let mut page = [0; PAGE];
        let mut failure = None;
        for file in files.iter().rev().cycle().take(files.len() * READ_ATTEMPTS) {
            match file.file.read(offset(position), &mut page) {
                Ok(()) if page::decode(&page).is_some_and(is_wanted) => return Ok(page),
                Err(error) if error.kind() != io::ErrorKind::UnexpectedEof => failure = Some(error),
                _ => {}
            }
        }

        // A copy that could not be opened may be intact.
        let failure = failure.or_else(|| (files.len() < 2).then(|| rustix::io::Errno::IO.into()));
        Err(failure.map_or(ReadFailure::Damaged, ReadFailure::Unreadable))
    }

    pub(super) fn spare(&self) -> MutexGuard<'_, Option<Decompress>> {
        self.spare.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn files(&self) -> MutexGuard<'_, Vec<Arc<Metered>>> {
        self.files.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The contents of both files at one position.
struct Pair {
    intact: [Option<Intact>; 2],
    /// Whether a page that cannot be read may be the only current one.
    is_unread: bool,
}

/// The outcome of comparing one file with the other.
#[derive(Debug, Default)]
pub(crate) struct Healed {
    /// Number of pages that were damaged or missing.
    pub(crate) damaged: usize,
    /// The reason why the file is still incomplete.
    pub(crate) error: Option<io::Error>,
    /// Positions at which a write was attempted.
    pub(super) written: Vec<usize>,
}

impl Mirror {
    pub(super) fn closed() -> Self {
        Self {
            files: [0, 1].map(|_| Err(io::ErrorKind::NotFound.into())),
            readers: Arc::default(),
            is_stale: [false; 2],
            has_failed_read: Cell::new(false),
            has_unread_page: Cell::new(false),
            last: RefCell::default(),
        }
    }

    /// Opens the files, and creates those that are missing. A file stays open if that fails, as it does while
    /// descriptors are short.
    pub(super) fn open(&mut self, medium: &dyn Medium, meter: &Arc<Meter>) {
        for (copy, old) in self.files.iter_mut().enumerate() {
            let new = medium.open_journal(copy).map(|file| Arc::new(Metered::new(file, meter.clone())));
            if old.is_err() || new.as_ref().err().is_none_or(is_full) {
                *old = new;
            }
        }
        self.has_failed_read.set(false);
        self.has_unread_page.set(false);

        // If the files were removed, the previous descriptors hold the only copies of the bodies.
        let has_bodies = Arc::strong_count(&self.readers) > 1;
        self.update_readers(if has_bodies { 2 } else { 0 });
    }

    /// Gives the readers the current files, and closes all but the oldest `kept` of their others.
    pub(super) fn update_readers(&self, kept: usize) {
        let mut files = self.readers.files();
        files.truncate(kept);
        files.extend(self.files.iter().flatten().cloned());
    }

    /// Returns whether both files are open.
    pub(super) fn has_both(&self) -> bool {
        self.files.iter().all(Result::is_ok)
    }

    /// Returns an error if neither file is open.
    pub(super) fn check_open(&self) -> io::Result<()> {
        self.file(0).or_else(|_| self.file(1)).map(drop)
    }

    /// Returns the number of pages in the longer file.
    pub(super) fn pages(&self) -> usize {
        let bytes = self.files.iter().flatten().filter_map(|file| file.file.size().ok()).max().unwrap_or(0);
        usize::try_from(bytes / PAGE as u64).unwrap_or(0)
    }

    /// Returns the newer of the intact pages at a position.
    pub(super) fn read(&self, position: usize) -> Option<Intact> {
        newer(&self.read_both(position).intact).cloned()
    }

    /// Durably writes pages to one file. The files are written in turn: a power cut that tore a page in both would be
    /// indistinguishable from the loss of an acknowledged frame.
    pub(super) fn write(
        &self,
        copy: usize,
        positions: &[usize],
        page: &dyn Fn(usize) -> io::Result<Page>,
    ) -> io::Result<()> {
        let file = self.file(copy)?;
        for (index, position) in positions.iter().enumerate() {
            file.write_at(offset(*position), &page(index)?)?;
        }
        file.sync()
    }

    /// Appends blank pages to the open files, or to none of them. Merely allocating them would make the file system
    /// commit its own journal at each first write.
    pub(super) fn extend(&self, positions: Range<usize>, blank: &Page) -> io::Result<()> {
        self.check_open()?;

        let files = || self.files.iter().flatten().map(|file| &**file);
        let fill = |file: &Metered| positions.clone().try_for_each(|position| file.write_at(offset(position), blank));
        // Nothing is synced until both have space, so that attempts on a full disk cause no wear.
        let extended = files().try_for_each(fill).and_then(|()| files().try_for_each(Metered::sync));
        extended.inspect_err(|_| self.truncate(positions.start))
    }

    /// Releases the space beyond a number of pages.
    pub(super) fn truncate(&self, pages: usize) {
        for file in self.files.iter().flatten().filter(|file| file.file.size().is_ok_and(|len| len > offset(pages))) {
            // Surplus pages are harmless.
            let _ = file.file.set_len(offset(pages));
        }
    }

    /// Overwrites a damaged or outdated page with that of the other file, or else with `blank`, which only a free
    /// position has. Returns `false`, having written nothing, if a page that is in use is unavailable.
    pub(super) fn heal(&self, position: usize, blank: Option<&Page>, outcomes: &mut [Healed; 2]) -> bool {
        let Pair { intact, is_unread } = self.read_both(position);
        let Some(wanted) = newer(&intact).filter(|_| !is_unread).map(|(_, page)| &**page).or(blank) else {
            return false;
        };

        for (copy, outcome) in outcomes.iter_mut().enumerate() {
            if intact[copy].as_ref().is_none_or(|(_, page)| **page != *wanted) {
                outcome.damaged += usize::from(intact[copy].is_none());
                outcome.written.push(position);
                if let Err(error) = self.file(copy).and_then(|file| file.write_at(offset(position), wanted)) {
                    outcome.error = Some(error);
                }
            }
        }
        true
    }

    /// Makes the writes of [`heal`](Self::heal) durable.
    pub(super) fn sync_healed(&self, outcomes: &mut [Healed; 2]) {
        for (copy, outcome) in outcomes.iter_mut().enumerate().filter(|(_, outcome)| !outcome.written.is_empty()) {
            if let Err(error) = self.file(copy).and_then(Metered::sync) {
                outcome.error = Some(error);
            }
        }
    }

    /// Makes durable what a killed process has left in the page cache, before a new frame builds on it.
    pub(super) fn sync(&self) {
        // The next write reports a failing disk.
        self.files.iter().flatten().for_each(|file| drop(file.sync()));
    }

    fn read_both(&self, position: usize) -> Pair {
        let mut found = [0, 1].map(|copy| self.read_page(copy, position));
        let is_unread = |found: &[io::Result<Option<Intact>>; 2], copy: usize| {
            found[copy].is_err() && (self.is_stale[1 - copy] || !matches!(found[1 - copy], Ok(Some(_))))
        };

        // Each failure can take seconds, so the retries end once they have been in vain.
        let attempts = if self.has_unread_page.get() { 1 } else { READ_ATTEMPTS };
        for copy in (2..2 * attempts).map(|attempt| attempt % 2) {
            if is_unread(&found, copy) {
                found[copy] = self.read_page(copy, position);
            }
        }

        let is_unread = is_unread(&found, 0) || is_unread(&found, 1);
        self.has_unread_page.set(self.has_unread_page.get() || is_unread);
        self.has_failed_read.set(self.has_failed_read.get() || found.iter().any(Result::is_err));
        Pair { intact: found.map(|page| page.ok().flatten()), is_unread }
    }

    /// Returns `None` if the page is damaged or does not exist.
    fn read_page(&self, copy: usize, position: usize) -> io::Result<Option<Intact>> {
        use io::ErrorKind::{NotFound, ReadOnlyFilesystem, UnexpectedEof, Unsupported};

        let mut bytes = [0; PAGE];
        match self.file(copy).and_then(|metered| metered.file.read(offset(position), &mut bytes)) {
            Ok(()) => {
                let mut last = self.last.borrow_mut();
                if last.as_ref().is_none_or(|(_, page)| **page != bytes) {
                    *last = page::decode(&bytes).map(|(header, _)| (header, Arc::new(bytes)));
                }
                Ok(last.clone())
            }
            Err(error) if matches!(error.kind(), UnexpectedEof | NotFound | Unsupported) => Ok(None),
            // The file could not be created.
            Err(error) if error.kind() == ReadOnlyFilesystem || is_full(&error) => Ok(None),
            Err(error) => Err(error),
        }
    }

    fn file(&self, copy: usize) -> io::Result<&Metered> {
        let duplicate =
            |error: &io::Error| error.raw_os_error().map_or(error.kind().into(), io::Error::from_raw_os_error);
        self.files[copy].as_deref().map_err(duplicate)
    }
}

fn newer(pages: &[Option<Intact>; 2]) -> Option<&Intact> {
    pages.iter().flatten().max_by_key(|(header, _)| (header.sequence, header.kind))
}

fn offset(position: usize) -> u64 {
    position as u64 * PAGE as u64
}
