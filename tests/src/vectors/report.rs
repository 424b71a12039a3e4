//! Results of running one family.

use std::fmt;

use serde_json::Value;

use super::Case;

/// Case counts and mismatches of one family.
#[derive(Clone, Debug, Default)]
pub struct Report {
    /// Number of cases that match upstream.
    pub passed: usize,
    /// Number of cases that differ for a documented reason.
    pub excluded: usize,
    /// Cases that differ without an exclusion, or that match despite one.
    pub failed: Vec<Difference>,
}

/// A failed case.
#[derive(Clone, Debug)]
pub struct Difference {
    /// The case that failed.
    pub case: Case,
    /// Upstream's output, without default values.
    pub expected: Value,
    /// Husk's output, without default values.
    pub got: Value,
    /// Whether the case is excluded although it passes.
    pub needlessly_excluded: bool,
}

impl Report {
    pub(super) fn count(&mut self, case: Case, expected: Value, got: Value, excluded: bool) {
        match (expected == got, excluded) {
            (true, false) => self.passed += 1,
            (false, true) => self.excluded += 1,
            // A stale exclusion would hide the next regression.
            (equal, _) => self.failed.push(Difference { case, expected, got, needlessly_excluded: equal }),
        }
    }
}

impl fmt::Display for Difference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.needlessly_excluded {
            return write!(f, "{}: passes, remove it from exclusions.txt", self.case.id);
        }
        writeln!(f, "{}", self.case.id)?;
        writeln!(f, "  in        {}", self.case.input)?;
        writeln!(f, "  upstream  {}", self.expected)?;
        write!(f, "  husk      {}", self.got)
    }
}
