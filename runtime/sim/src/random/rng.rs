//! A small random number generator whose algorithm is fixed, so that seeds stay reproducible.

use std::time::Duration;

use husk_core::duration::HumanDuration;

/// Durations to draw from, in milliseconds. They are few and round, so that events often coincide.
const MILLIS: [u64; 14] = [0, 0, 1, 50, 500, 1000, 1000, 2000, 5000, 10_000, 30_000, 61_000, 300_000, 660_000];

/// A seeded random number generator.
pub(super) struct Rng(u64);

impl Rng {
    pub(super) const fn new(seed: u64) -> Self {
        Self(seed)
    }

    /// Returns the next SplitMix64 value.
    fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut z = self.0;
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        z ^ (z >> 31)
    }

    /// Returns a number below `bound`.
    pub(super) fn below(&mut self, bound: u64) -> u64 {
        self.next() % bound.max(1)
    }

    /// Returns `true` with probability `1 / times`.
    pub(super) fn one_in(&mut self, times: u64) -> bool {
        self.below(times) == 0
    }

    /// Returns a random element of a non-empty slice.
    pub(super) fn pick<'t, T>(&mut self, items: &'t [T]) -> &'t T {
        let index = self.below(items.len() as u64);
        &items[usize::try_from(index).unwrap_or_default()]
    }

    /// Returns a random element with probability `1 / times`, and otherwise `None`.
    pub(super) fn maybe<T: Clone>(&mut self, times: u64, items: &[T]) -> Option<T> {
        self.one_in(times).then(|| self.pick(items).clone())
    }

    /// Returns a random duration.
    pub(super) fn span(&mut self) -> HumanDuration {
        HumanDuration::millis(*self.pick(&MILLIS))
    }

    /// Returns a random duration of at most `seconds`.
    pub(super) fn span_up_to(&mut self, seconds: u64) -> HumanDuration {
        HumanDuration(self.span().0.min(Duration::from_secs(seconds)))
    }

    /// Returns a random time in the first `within` seconds, usually a whole second.
    pub(super) fn time(&mut self, within: u64) -> HumanDuration {
        match self.one_in(3) {
            true => HumanDuration::millis(self.below(within * 1000)),
            false => HumanDuration::secs(self.below(within)),
        }
    }
}
