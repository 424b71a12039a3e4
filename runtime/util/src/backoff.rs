//! Exponential back-off.

use std::time::Duration;

/// Delays that double up to a maximum.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Backoff {
    initial: Duration,
    max: Duration,
    doublings: u32,
}

impl Backoff {
    /// Returns a back-off that starts at `initial`, and whose delays never exceed `max`.
    pub const fn new(initial: Duration, max: Duration) -> Self {
        Self { initial, max, doublings: 0 }
    }

    /// Returns the next delay.
    pub fn next_delay(&mut self) -> Duration {
        let delay = self.after(self.doublings);
        self.doublings = self.doublings.saturating_add(1);
        delay
    }

    /// Returns the delay after this many doublings, for a caller that counts its failures itself.
    pub fn after(&self, doublings: u32) -> Duration {
        self.initial.saturating_mul(2_u32.saturating_pow(doublings)).min(self.max)
    }

    /// Starts again from the first delay.
    pub fn reset(&mut self) {
        self.doublings = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delays_double_up_to_the_maximum() {
        let mut backoff = Backoff::new(Duration::from_secs(3), Duration::from_secs(20));
        assert_eq!([(); 5].map(|()| backoff.next_delay().as_secs()), [3, 6, 12, 20, 20]);
        assert_eq!(backoff.after(u32::MAX).as_secs(), 20);

        backoff.reset();
        assert_eq!(backoff.next_delay().as_secs(), 3);
    }
}
