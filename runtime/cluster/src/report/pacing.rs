//! Keeps a status that never converges from causing a busy loop. The caller passes in the time.

use std::hash::{DefaultHasher, Hasher as _};
use std::time::Duration;

use husk_util::Allowance;
use serde_json::Value;
use tokio::time::Instant;

use super::metered::Deferral;
use crate::Backoff;

const FIRST_DELAY: Duration = Duration::from_millis(200);
const MAX_DELAY: Duration = Duration::from_secs(20);
/// Time without a patch after which the back-off starts again.
const RESET_AFTER: Duration = Duration::from_secs(60);

/// The decision about a patch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Pace {
    Send,
    /// The server has ignored these changes before, as it does with the fields of disabled features.
    Skip,
    /// The same patch was just sent, so another writer reverts it. It may be repeated at this time.
    Wait(Instant),
}

/// The history of the patches for one object.
pub(crate) struct Pacer {
    /// The digest and the time of the last patch, and the earliest time for its repetition.
    last: Option<(u64, Instant, Instant)>,
    /// The digest of the changes that the last patch failed to make.
    residue: Option<u64>,
    backoff: Backoff,
    pub(crate) deferral: Deferral,
    /// The limit for the changes of the pod's duties, once there has been one.
    pub(crate) duties: Option<Allowance>,
}

impl Default for Pacer {
    fn default() -> Self {
        Self {
            last: None,
            residue: None,
            backoff: Backoff::new(FIRST_DELAY, MAX_DELAY),
            deferral: Deferral::default(),
            duties: None,
        }
    }
}

impl Pacer {
    pub(crate) fn check(&self, patch: &Value, now: Instant) -> Pace {
        let patch = digest(patch);
        match self.last {
            _ if self.residue == Some(patch) => Pace::Skip,
            Some((last, _, next)) if last == patch && now < next => Pace::Wait(next),
            _ => Pace::Send,
        }
    }

    /// Records a successful patch. `residue` is the patch that the server's response would still need.
    pub(crate) fn sent(&mut self, patch: &Value, residue: Option<&Value>, now: Instant) {
        // Any other difference is a change that the watch had not delivered yet, such as the loss of readiness during an
        // outage. It must be repaired.
        self.residue = residue.filter(|residue| is_part_of(residue, patch)).map(digest);
        self.deferral = Deferral::default();

        let patch = digest(patch);
        if self.last.is_none_or(|(last, at, _)| last != patch || now > at + RESET_AFTER) {
            self.backoff.reset();
        }
        self.last = Some((patch, now, now + self.backoff.next_delay()));
    }
}

/// Returns whether `patch` requests all changes that `part` does.
fn is_part_of(part: &Value, patch: &Value) -> bool {
    match (part, patch) {
        (Value::Object(part), Value::Object(patch)) => {
            part.iter().all(|(name, value)| patch.get(name).is_some_and(|sent| is_part_of(value, sent)))
        }
        (Value::Array(part), Value::Array(patch)) => part.iter().all(|item| patch.contains(item)),
        _ => part == patch,
    }
}

fn digest(value: &Value) -> u64 {
    let mut hasher = DefaultHasher::new();
    hasher.write(value.to_string().as_bytes());
    hasher.finish()
}
