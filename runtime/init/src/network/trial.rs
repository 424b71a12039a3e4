//! Puts new network settings on trial, so that a wrong one cannot cut the board off.
//!
//! The network may only be down, so a board without an uplink alternates between the new settings and those that worked
//! last, until one of them works.

use std::time::{Duration, Instant};

/// Which settings are in use, and what is known of them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Trial {
    /// The settings in use have worked, or are the ones that worked last.
    Settled,
    /// The settings have not worked yet, and there are no others.
    First,
    /// The new settings are in use until this time.
    New(Instant),
    /// The previous settings are in use until this time.
    Previous(Instant),
}

impl Trial {
    /// Returns the time at which the other settings are due.
    pub(super) fn deadline(self) -> Option<Instant> {
        match self {
            Self::New(at) | Self::Previous(at) => Some(at),
            Self::Settled | Self::First => None,
        }
    }

    /// Returns whether the other settings must be applied now.
    pub(super) fn advance(&mut self, now: Instant, duration: Duration) -> bool {
        *self = match *self {
            Self::New(at) if at <= now => Self::Previous(now + duration),
            Self::Previous(at) if at <= now => Self::New(now + duration),
            _ => return false,
        };
        true
    }

    /// Records that an uplink works. Returns whether that is news about the new settings, which must then be saved.
    pub(super) fn confirm(&mut self) -> bool {
        matches!(std::mem::replace(self, Self::Settled), Self::First | Self::New(_))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settings_alternate_until_one_works() {
        let (start, duration) = (Instant::now(), Duration::from_secs(120));
        for outage in 0..1000 {
            let mut trial = Trial::New(start + duration);
            let switches =
                (0..=outage).filter(|second| trial.advance(start + Duration::from_secs(*second), duration)).count();
            assert_eq!(switches as u64, outage / 120);

            assert_eq!(trial.confirm(), switches % 2 == 0);
            assert!(!trial.advance(start + 100 * duration, duration) && !trial.confirm());
        }
    }
}
