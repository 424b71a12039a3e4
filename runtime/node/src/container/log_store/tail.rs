//! Finds the point from which a log has to be read for its last lines.

use std::time::SystemTime;

use husk_engine::Line;

/// The part of a log that a reader, which moves back from the end, has yet to pass.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Tail {
    /// The number of ends of lines.
    ends: u64,
    /// The time from which lines count.
    since: Option<SystemTime>,
    /// The time from which lines no longer count.
    until: Option<SystemTime>,
}

impl Tail {
    /// The whole log.
    pub const ALL: Self = Self { ends: u64::MAX, since: None, until: None };

    /// Returns the tail with the last `lines` lines that are not older than `since`.
    pub fn new(lines: u64, since: Option<SystemTime>) -> Self {
        // A line can consist of several entries, so only the end of the one before shows where it starts.
        Self { ends: lines.saturating_add(1), since, until: None }
    }

    /// Returns the tail of a saved log that may overlap with `count` lines in memory, of which the first has this time.
    #[must_use]
    pub fn before(self, time: SystemTime, count: usize) -> Self {
        if self == Self::ALL {
            return self;
        }

        // The time excludes lines that are saved meanwhile. The count is for a clock that was set back.
        Self { ends: self.ends.saturating_add(count as u64), until: Some(time), ..self }
    }

    /// Passes an entry, and returns whether the tail [is empty](Self::is_empty) now.
    pub fn count(&mut self, time: SystemTime, is_partial: bool) -> bool {
        let is_in_time = self.since.is_none_or(|since| time >= since) && self.until.is_none_or(|until| time < until);
        self.ends = self.ends.saturating_sub(u64::from(is_in_time && !is_partial));
        self.is_empty()
    }

    /// Returns whether no earlier entry is needed.
    pub fn is_empty(&self) -> bool {
        self.ends == 0
    }

    /// Returns whether the last entries of a log include the tail.
    pub(super) fn is_within(mut self, lines: &[Line]) -> bool {
        lines.iter().any(|line| self.count(line.time, line.partial))
    }
}
