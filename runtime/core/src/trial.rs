//! The trial that decides whether a change is kept. Pods, settings, keys, systems and firmware share it.
//!
//! ```text
//!            healthy                for `settle_ms`
//! unproven ───────────▶ settling ───────────────────▶ Commit
//!    │  ▲                  │
//!    │  └──────────────────┘ unhealthy, or restarted
//!    └─▶ Revert, at the deadline
//! ```
//!
//! The owner of a change keeps the previous version until the verdict, and defines what healthy means. A [`Trial`] is
//! not stored, because time without power proves nothing. The owner stores [`Starts`] instead, and begins a new trial
//! at each start. All times are milliseconds of one monotonic clock.

/// One observation of the change on trial.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Health {
    /// Every check passes.
    Healthy {
        /// A counter that changes with each restart. It reveals a crash between two observations.
        restarts: u64,
    },
    /// A check fails, but may pass before the deadline.
    Unhealthy,
    /// The change has failed, and waiting is pointless.
    Failed,
}

/// The decision after one observation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// The change is unhealthy or has just restarted, and the deadline has not passed.
    Unproven,
    /// The change is healthy, but has not been so for long enough.
    Settling,
    /// The change is kept, and the previous version may be removed.
    Commit,
    /// The previous version must be restored.
    Revert,
}

/// The state of one trial.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Trial {
    deadline_ms: u64,
    settle_ms: u64,
    /// The start of the current healthy period, and the restart counter at that time.
    healthy_since: Option<(u64, u64)>,
}

impl Trial {
    /// Starts a trial. The change must be healthy at the time `deadline_ms` at the latest, and stay so for `settle_ms`.
    pub const fn new(deadline_ms: u64, settle_ms: u64) -> Self {
        Self { deadline_ms, settle_ms, healthy_since: None }
    }

    /// Evaluates an observation. A healthy period that is in progress at the deadline may run to its end.
    pub fn observe(&mut self, now_ms: u64, health: Health) -> Verdict {
        if let Health::Healthy { restarts } = health {
            let (since, before) = *self.healthy_since.get_or_insert((now_ms, restarts));
            if before == restarts {
                let has_settled = now_ms.saturating_sub(since) >= self.settle_ms;
                return if has_settled { Verdict::Commit } else { Verdict::Settling };
            }
        }

        self.interrupt();
        if health == Health::Failed || now_ms >= self.deadline_ms { Verdict::Revert } else { Verdict::Unproven }
    }

    /// Ends the current healthy period, because of a failure between two observations.
    pub const fn interrupt(&mut self) {
        self.healthy_since = None;
    }

    /// Returns the time at which the last verdict expires. The observation that reveals a restart does not start a
    /// healthy period, so a caller that does not poll repeats that observation first.
    pub const fn next_wake_ms(&self) -> u64 {
        match self.healthy_since {
            Some((since, _)) => since.saturating_add(self.settle_ms),
            None => self.deadline_ms,
        }
    }
}

/// The number of times that a trial has been started. It ends the trial of a change that crashes the node itself.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Starts(pub u32);

impl Starts {
    /// Counts a start, or returns `None` if `limit` starts are used up and the change must be reverted. The caller
    /// stores the result before it runs the change.
    #[must_use]
    pub const fn next(self, limit: u32) -> Option<Self> {
        if self.0 < limit { Some(Self(self.0 + 1)) } else { None }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DEADLINE: u64 = 6;
    const SETTLE: u64 = 3;
    const HEALTHY: Health = Health::Healthy { restarts: 0 };

    /// Observes once per millisecond, and returns the final verdict and its time.
    fn outcome(health: impl Fn(u64) -> Health) -> (u64, Verdict) {
        let mut trial = Trial::new(DEADLINE, SETTLE);
        let mut verdicts = (0..=DEADLINE + SETTLE).map(|now| (now, trial.observe(now, health(now))));
        verdicts.find(|(_, verdict)| matches!(verdict, Verdict::Commit | Verdict::Revert)).expect("the trial ends")
    }

    #[test]
    fn every_history_commits_only_after_uninterrupted_health() {
        for history in 0..1_u64 << (DEADLINE + SETTLE + 1) {
            let is_healthy = |now: u64| (history >> now) & 1 == 1;
            let first = (0..=DEADLINE).find(|start| (*start..=start + SETTLE).all(is_healthy));

            let (at, verdict) = outcome(|now| if is_healthy(now) { HEALTHY } else { Health::Unhealthy });
            match first {
                Some(start) => assert_eq!((at, verdict), (start + SETTLE, Verdict::Commit), "{history:b}"),
                None => assert!(verdict == Verdict::Revert && at >= DEADLINE, "{history:b}"),
            }
        }
    }

    #[test]
    fn crashes_between_observations_revert() {
        assert_eq!(outcome(|now| Health::Healthy { restarts: now / 2 }), (DEADLINE, Verdict::Revert));
    }

    #[test]
    fn failure_reverts_before_the_deadline() {
        assert_eq!(outcome(|now| if now < 2 { HEALTHY } else { Health::Failed }), (2, Verdict::Revert));
    }

    #[test]
    fn wake_follows_the_healthy_period() {
        let mut trial = Trial::new(DEADLINE, SETTLE);
        assert_eq!(trial.observe(1, HEALTHY), Verdict::Settling);
        assert_eq!(trial.next_wake_ms(), 1 + SETTLE);

        trial.interrupt();
        assert_eq!(trial.next_wake_ms(), DEADLINE);
    }

    #[test]
    fn starts_are_limited() {
        assert_eq!([0, 1, 2, u32::MAX].map(|n| Starts(n).next(2)), [Some(Starts(1)), Some(Starts(2)), None, None]);
    }
}
