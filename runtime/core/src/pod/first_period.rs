//! How a probe's failure is treated while the program is still starting (PROBE-04, PROBE-15).
//!
//! The kubelet first runs a liveness or startup probe about one period after a new pod starts, and manifests rely on
//! that time. Husk probes at once, so that a quick program need not wait, and disregards the failures of that period.

use crate::spec::{Probe, ProbeKind};
use crate::time::{Duration, Instant};

/// Delay of the first retry of a readiness probe. Later retries double the time since the first run.
const READINESS_RETRY: Duration = Duration::from_secs(1);

/// The effect of a failed run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Failure {
    /// The run came too early to mean anything: it is neither counted nor reported.
    Ignored { next: Instant },
    /// The run counts, but the next one comes in less than a period.
    Retried { next: Instant },
    /// The run counts.
    Counted,
}

impl Failure {
    /// Classifies a run that was due at `tick` and failed at `now`. The initial delay counts from `origin`.
    pub(super) fn of(kind: ProbeKind, probe: &Probe, origin: Instant, tick: Instant, now: Instant) -> Self {
        let period = Duration::from_secs(probe.period_seconds.into());
        if kind != ProbeKind::Readiness {
            let next = origin + period;
            return if tick < next { Self::Ignored { next } } else { Self::Counted };
        }

        if now < origin + READINESS_RETRY {
            return Self::Ignored { next: origin + READINESS_RETRY };
        }

        let first_run = origin + Duration::from_secs(probe.initial_delay_seconds.into());
        let elapsed = tick.saturating_since(first_run);
        if elapsed >= period {
            return Self::Counted;
        }

        Self::Retried { next: (tick + elapsed.max(READINESS_RETRY)).min(first_run + period) }
    }
}
