//! The embedder's side of metering: budgets and time slices, without I/O.

/// Returns the fuel that a guest reports, given the arguments of the resource limiter's `table_growing`. Returns `None`
/// for the creation or growth of an ordinary table.
///
/// The limiter should deny a report. A guest can imitate one with a table of its own, but that only adds to its
/// consumption: such a table cannot grow anyway, and a report does not refill any counter.
#[must_use]
pub fn reported_fuel(current: usize, desired: usize, maximum: Option<usize>) -> Option<u64> {
    (current == 0 && desired > 0 && maximum == Some(0)).then_some(desired as u64)
}

/// The fuel account of one store.
#[derive(Clone, Debug)]
pub struct Meter {
    budget: Option<u64>,
    slice: u64,
    consumed: u64,
    /// Fuel consumed since the guest last yielded.
    consumed_in_slice: u64,
}

/// The action that the embedder takes after a report.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[must_use = "a guest that never yields cannot be stopped"]
pub enum Step {
    /// Return to the guest.
    Continue,
    /// Yield to the scheduler, then return to the guest.
    Yield,
}

/// Error returned when a guest has exceeded its budget. The embedder must trap.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the guest has exceeded its fuel budget")]
pub struct OutOfFuel;

impl Meter {
    /// Creates an account that allows `budget` units in total, and yields at the first report after `slice` units.
    #[must_use]
    pub fn new(budget: Option<u64>, slice: u64) -> Self {
        Self { budget, slice, consumed: 0, consumed_in_slice: 0 }
    }

    /// Records the fuel of a [report](reported_fuel).
    ///
    /// # Errors
    /// Fails if the total exceeds the budget, and on every later call.
    pub fn charge(&mut self, fuel: u64) -> Result<Step, OutOfFuel> {
        self.consumed = self.consumed.saturating_add(fuel);
        if self.budget.is_some_and(|budget| self.consumed > budget) {
            return Err(OutOfFuel);
        }
        self.consumed_in_slice = self.consumed_in_slice.saturating_add(fuel);
        if self.consumed_in_slice < self.slice {
            return Ok(Step::Continue);
        }
        self.consumed_in_slice = 0;
        Ok(Step::Yield)
    }

    /// Returns the total fuel that has been reported.
    #[must_use]
    pub fn consumed(&self) -> u64 {
        self.consumed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_growth_of_empty_fixed_table_is_report() {
        assert_eq!(reported_fuel(0, 7, Some(0)), Some(7));
        for (current, desired, maximum) in [(0, 0, Some(0)), (0, 7, None), (0, 7, Some(1)), (1, 7, Some(1))] {
            assert_eq!(reported_fuel(current, desired, maximum), None);
        }
    }

    #[test]
    fn yields_once_per_slice() {
        let mut meter = Meter::new(None, 10);
        let steps = [9, 1, 9, u64::MAX, 1].map(|fuel| meter.charge(fuel));
        assert_eq!(steps, [Step::Continue, Step::Yield, Step::Continue, Step::Yield, Step::Continue].map(Ok));
        assert_eq!(meter.consumed(), u64::MAX);
    }

    #[test]
    fn exceeded_budget_stays_exceeded() {
        let mut meter = Meter::new(Some(10), 100);
        assert_eq!([10, 1, 0].map(|fuel| meter.charge(fuel)), [Ok(Step::Continue), Err(OutOfFuel), Err(OutOfFuel)]);
    }
}
