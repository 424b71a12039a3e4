//! Chooses the places in a board's flash for a pod. It does no I/O.

use std::ops::Range;

use husk_mcu_wire::node::Resident;

/// A set of free places, with one bit for each.
#[derive(Clone, Copy)]
pub(super) struct FreePlaces(u32);

impl FreePlaces {
    pub(super) fn new(count: usize, residents: &[Resident]) -> Self {
        Self(residents.iter().fold((1 << count) - 1, |free, resident| free & !(1 << resident.place)))
    }

    pub(super) fn without(self, places: Range<u8>) -> Self {
        Self(places.fold(self.0, |free, place| free & !(1 << place)))
    }

    /// Returns the places that are free once the pod that starts in `first` has gone.
    pub(super) fn after_removal(self, first: u8, residents: &[Resident]) -> Self {
        let further = (first + 1..).take_while(|place| residents.contains(&Resident::continuation(*place)));
        Self(further.fold(self.0 | (1 << first), |free, place| free | (1 << place)))
    }

    /// Returns the number of consecutive free places from `first` on.
    pub(super) fn run_from(self, first: u8) -> u8 {
        (self.0 >> first).trailing_ones() as u8
    }

    /// Returns the first of `size` consecutive places. They are at an end of the shortest run that fits, which keeps
    /// room for large pods. `turn` selects the end, to spread the wear.
    pub(super) fn best_fit(self, size: u8, turn: u8) -> Option<u8> {
        let starts = (0..u32::BITS as u8).filter(|place| *place == 0 || self.run_from(place - 1) == 0);
        let start = starts.filter(|start| self.run_from(*start) >= size).min_by_key(|start| self.run_from(*start))?;
        Some(start + (turn % 2) * (self.run_from(start) - size))
    }
}

#[cfg(test)]
mod tests {
    use husk_mcu_wire::node::State;

    use super::*;

    #[test]
    fn small_pods_leave_the_longest_run_free() {
        let residents = [Resident { place: 2, serial: 1, state: State::Waiting }, Resident::continuation(3)];
        let free = FreePlaces::new(9, &residents);

        assert_eq!([0, 1].map(|turn| free.best_fit(1, turn)), [Some(0), Some(1)]);
        assert_eq!([0, 1].map(|turn| free.best_fit(3, turn)), [Some(4), Some(6)]);
        assert_eq!(free.without(0..2).best_fit(1, 0), Some(4));
        assert_eq!(free.best_fit(6, 0), None);
        assert_eq!(free.after_removal(2, &residents).best_fit(9, 1), Some(0));
    }
}
