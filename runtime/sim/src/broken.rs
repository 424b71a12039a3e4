//! Invariant violations.

use std::fmt;

use husk_core::Instant;

/// A violation of an invariant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    /// Short, stable name of the invariant.
    pub rule: &'static str,
    /// Virtual time of the violation.
    pub at: Instant,
    /// Description of what was observed.
    pub seen: String,
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "invariant violated at {}: {}: {}",
            husk_core::duration::HumanDuration(self.at.since_epoch()),
            self.rule,
            self.seen
        )
    }
}

impl std::error::Error for Violation {}

/// Returns early with a violation if the condition is false. The arguments are the condition, the virtual time, the
/// name of the invariant, and a format string that describes what was observed.
macro_rules! rule {
    ($holds:expr, $at:expr, $rule:literal, $($seen:tt)+) => {
        if !$holds {
            return Err($crate::broken::Violation { rule: $rule, at: $at, seen: format!($($seen)+) });
        }
    };
}
pub(crate) use rule;
