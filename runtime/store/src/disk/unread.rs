//! Retries the reading of a store's files, and keeps those that stay unreadable from being overwritten.

use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use super::journaled::Journaled;
use super::recovery::{Coverage, Reading};
use super::{Disk, Follow};
use crate::contents::Loaded;
use crate::error::OpenError;
use crate::journal::Journal;
use crate::medium::{IN_PLACE, Medium};
use crate::report::Finding;
use crate::rows::Detail;

/// Delay before the first retry. It doubles with each further one.
const FIRST_DELAY: Duration = Duration::from_millis(200);
/// Time after which no retry starts, if rows are missing.
const PARTIAL_TIMEOUT: Duration = Duration::from_secs(12);
/// Time after which no retry starts, if no row is known to be missing.
const UNCONFIRMED_TIMEOUT: Duration = Duration::from_secs(1);

/// The extent to which a set of files was read. A greater value stands for more data.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Progress {
    /// Whether no row is known to be missing.
    pub(crate) seems_complete: bool,
    /// Number of the last frame.
    pub(crate) head: u64,
    /// Number of the journal's pages that were used.
    pub(crate) pages: u64,
}

/// The readable contents of a set of unread files.
pub(crate) struct Salvaged {
    pub(crate) loaded: Option<Loaded>,
    pub(crate) progress: Progress,
    /// Whether another attempt cannot find more.
    pub(crate) is_final: bool,
    /// Whether rows were lost to damage.
    pub(crate) is_damaged: bool,
}

impl Salvaged {
    /// Reads a medium from [`Medium::open_unread`]. Returns `None` if that gets no further than `known`.
    pub(crate) fn read(medium: Box<dyn Medium>, known: Progress) -> Option<Self> {
        let mut disk = Disk::new(medium, Arc::default());
        let outline = disk.read_files(Follow::Periodically, Detail::SmallValues).ok()?;
        if outline.coverage != Coverage::Whole && outline.progress <= known {
            return None;
        }

        let reading = disk.complete(outline).ok()?;
        let loaded = reading.found.ok().flatten().map(Loaded::new);
        let is_damaged = !reading.losses.is_empty() || loaded.as_ref().is_none_or(|it| !it.unreadable.is_empty());
        Some(Self { loaded, progress: reading.progress, is_final: reading.coverage == Coverage::Whole, is_damaged })
    }
}

impl Disk {
    /// Reads the files, with retries. If a part stays unreadable, the result has an empty journal in their place.
    pub(super) fn read_or_keep(&mut self, follow: Follow) -> Result<Reading, OpenError> {
        let is_moving = self.is_moving();
        let mut reading = if is_moving {
            let medium = self.medium.open_unread(IN_PLACE).map_err(|error| self.open_error("open it", error))?;
            Self::new(medium, Arc::default()).read(follow)?
        } else {
            self.read_with_retries(follow)?
        };
        if reading.coverage == Coverage::Whole && !is_moving {
            return Ok(reading);
        }

        self.database = None;
        let number = match self.medium.unread() {
            Ok(numbers) => numbers.last().map_or(1, |last| last.saturating_add(1)),
            Err(_) if reading.coverage == Coverage::Unconfirmed => return Ok(reading),
            Err(error) => return Err(self.open_error("read its directory", error)),
        };
        if self.keep_unread(number, follow).is_err() {
            // A mere suspicion does not justify a store that refuses writes.
            if reading.coverage == Coverage::Unconfirmed && !self.is_moving() {
                return Ok(reading);
            }
            self.unmoved = Some(number);
        }
        if reading.progress.seems_complete {
            let name = self.medium.name();
            self.findings.push(Finding::Repaired(format!("{name}: a copy is unreadable; another one was used")));
        }

        self.kept = Some((number, reading.progress));
        reading.journaled = Journaled::new(Journal::closed(), follow);
        reading.found = Ok(reading.found.ok().flatten());
        reading.unusable_database = None;
        reading.losses.clear();
        Ok(reading)
    }

    /// Moves unread files out of the way, if that failed before. Nothing may be written until it succeeds.
    pub(super) fn move_unread(&mut self) -> io::Result<()> {
        if let (Some(number), Some(journaled)) = (self.unmoved, &self.journaled) {
            self.keep_unread(number, journaled.follow)?;
            self.unmoved = None;
        }
        Ok(())
    }

    /// Resumes the use of the files that could not be moved. Their rows must be in memory.
    pub(crate) fn reuse_unmoved(&mut self) {
        let Some(follow) = self.journaled.as_ref().map(|it| it.follow).filter(|_| !self.is_moving()) else { return };
        if let Ok(Reading { coverage: Coverage::Whole, journaled, .. }) = self.read_files(follow, Detail::SmallValues) {
            self.journaled = Some(journaled);
            self.unmoved = None;
        }
        self.invalidate();
    }

    /// Returns the numbers of all sets of unread files, oldest first.
    pub(crate) fn unread(&self) -> io::Result<Vec<u64>> {
        let mut numbers = self.medium.unread()?;
        numbers.retain(|number| *number != IN_PLACE);
        numbers.extend(self.unmoved);
        Ok(numbers)
    }

    /// Returns the number under which the medium knows a set.
    pub(crate) fn location(&self, number: u64) -> u64 {
        if self.unmoved == Some(number) { IN_PLACE } else { number }
    }

    /// Erases a set of unread files.
    pub(crate) fn discard_unread(&mut self, number: u64) -> io::Result<()> {
        self.medium.discard_unread(self.location(number))?;
        self.unmoved.take_if(|unmoved| *unmoved == number);
        Ok(())
    }

    fn keep_unread(&self, number: u64, follow: Follow) -> io::Result<()> {
        match follow {
            // An earlier version may start next, and would not find the files.
            Follow::EveryCommit => Err(rustix::io::Errno::IO.into()),
            Follow::Periodically => self.medium.keep_unread(number),
        }
    }

    fn read_with_retries(&mut self, follow: Follow) -> Result<Reading, OpenError> {
        let started = Instant::now();
        let mut waited = Duration::ZERO;
        loop {
            let reading = self.read(follow)?;
            let timeout = match reading.coverage {
                Coverage::Whole => Duration::ZERO,
                Coverage::Unconfirmed => UNCONFIRMED_TIMEOUT,
                Coverage::Partial => PARTIAL_TIMEOUT,
            };
            let left = timeout.saturating_sub(waited.max(started.elapsed()));
            if left.is_zero() {
                return Ok(reading);
            }

            let delay = waited + FIRST_DELAY;
            self.medium.pause(delay.min(left));
            waited += delay;
        }
    }

    /// Returns whether a move of the files was interrupted.
    fn is_moving(&self) -> bool {
        self.medium.unread().is_ok_and(|numbers| numbers.contains(&IN_PLACE))
    }
}
