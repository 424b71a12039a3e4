//! One probe of one container as a state machine (PROBE-03 to PROBE-07).
//!
//! When a probe is due, the node calls [`Prober::begin`] with the current state. If that returns [`Next::Probe`], the
//! probe is run and its outcome is passed to [`Prober::finish`]. A prober lives as long as the pod, across all
//! instances of its container.

use alloc::string::String;

use serde::{Deserialize, Serialize};

use crate::messages::ProbeOutcome;
use crate::runtime::Verdict;
use crate::spec::{Probe, ProbeKind};
use crate::status::Phase;
use crate::time::{Duration, Instant};

/// Maximum number of attempts for a probe that cannot be run.
const MAX_TRIES: u8 = 3;

/// The state of the pod when a probe is due.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct View<'a> {
    /// Phase of the pod.
    pub phase: Phase,
    /// Whether the pod is being deleted.
    pub deleting: bool,
    /// The newest instance of the container, if any.
    pub instance: Option<InstanceView<'a>>,
}

/// The state of the instance to probe.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct InstanceView<'a> {
    /// `containerID`.
    pub id: &'a str,
    /// State of the instance.
    pub state: InstanceState,
    /// `started` of the container: its startup probe succeeded, or it has none.
    pub started: bool,
    /// Whether the instance was running before this agent started, in which case its earlier probe results still apply.
    pub adopted: bool,
    /// Whether the container is a sidecar.
    pub sidecar: bool,
}

/// The state of an instance, as far as it affects probing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InstanceState {
    /// Not running yet.
    Waiting,
    /// Running.
    Running {
        /// The start time.
        since: Instant,
    },
    /// Exited.
    Ended {
        /// Whether another instance will follow.
        will_restart: bool,
    },
}

/// The next step after [`Prober::begin`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Next {
    /// Stop permanently, because there will be no other instance to probe.
    Stop,
    /// Do not probe now.
    Wait,
    /// Run the probe.
    Probe,
}

/// The result of [`Prober::begin`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Begun {
    /// Whether the published result changed.
    pub changed: bool,
    /// The next step.
    pub next: Next,
}

/// The result of [`Prober::finish`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Finished {
    /// The probe could not be run: retry immediately.
    Retry,
    /// This run is complete.
    Done {
        /// Whether the published result changed.
        changed: bool,
    },
}

/// One probe of one container.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Prober {
    kind: ProbeKind,
    /// Id of the instance that the other fields refer to; empty before the first instance.
    id: String,
    published: Option<Verdict>,
    /// Whether the verdict is final for this instance.
    on_hold: bool,
    last: Option<Verdict>,
    /// Number of consecutive results equal to `last`. For a new instance, the pod resets it.
    run: u32,
    tries: u8,
}

impl Prober {
    /// Creates a prober without an instance.
    pub const fn new(kind: ProbeKind) -> Self {
        Self { kind, id: String::new(), published: None, on_hold: false, last: None, run: 0, tries: 0 }
    }

    /// Returns the kind of probe.
    pub const fn kind(&self) -> ProbeKind {
        self.kind
    }

    /// Returns the published result for the current instance.
    pub const fn published(&self) -> Option<Verdict> {
        self.published
    }

    /// Returns true if the verdict is final, so that no probe runs until there is a new instance.
    pub const fn is_on_hold(&self) -> bool {
        self.on_hold
    }

    /// Returns the result that is published before the first probe of an instance (PROBE-06).
    pub const fn initial(&self) -> Verdict {
        match self.kind {
            ProbeKind::Liveness => Verdict::Success,
            ProbeKind::Readiness => Verdict::Failure,
            ProbeKind::Startup => Verdict::Unknown,
        }
    }

    /// Resets the counters of consecutive results and attempts.
    pub const fn forget_counts(&mut self) {
        (self.run, self.tries) = (0, 0);
    }

    /// Decides whether to run a probe that is due.
    pub fn begin(&mut self, view: &View<'_>, probe: &Probe, now: Instant) -> Begun {
        if view.phase.is_terminal() {
            return Begun { changed: false, next: Next::Stop };
        }
        let Some(instance) = view.instance.filter(|instance| !instance.id.is_empty()) else {
            return Begun { changed: false, next: Next::Wait };
        };
        let renewed = self.switch_instance(&instance);
        let (published, next) = self.evaluate(view.deleting, &instance, probe, now);
        let changed = published.is_some_and(|verdict| self.publish(verdict));
        Begun { changed: renewed || changed, next }
    }

    /// Records the outcome of a probe run.
    pub fn finish(&mut self, outcome: ProbeOutcome, probe: &Probe) -> Finished {
        let verdict = match outcome {
            ProbeOutcome::Success | ProbeOutcome::Warning => Verdict::Success,
            ProbeOutcome::Failure | ProbeOutcome::Unknown => Verdict::Failure,
            ProbeOutcome::Error => {
                self.tries = self.tries.saturating_add(1);
                if self.tries < MAX_TRIES {
                    return Finished::Retry;
                }
                self.tries = 0;
                return Finished::Done { changed: false };
            }
        };
        self.tries = 0;
        self.run = if self.last == Some(verdict) { self.run.saturating_add(1) } else { 1 };
        self.last = Some(verdict);
        let threshold = if verdict == Verdict::Success { probe.success_threshold } else { probe.failure_threshold };
        if self.run < threshold {
            return Finished::Done { changed: false };
        }
        let changed = self.publish(verdict);
        // A failed container is about to be stopped, and further probes would only interfere.
        let is_final = match self.kind {
            ProbeKind::Startup => true,
            ProbeKind::Liveness => verdict == Verdict::Failure,
            ProbeKind::Readiness => false,
        };
        if is_final {
            self.on_hold = true;
            self.run = 0;
        }
        Finished::Done { changed }
    }

    /// Switches to a new instance, which starts with the initial result unless it was adopted (NODE-03). An adopted
    /// sidecar that had started keeps its startup success, so later init containers need not wait for another probe.
    fn switch_instance(&mut self, instance: &InstanceView<'_>) -> bool {
        if self.id == instance.id {
            return false;
        }
        self.id = instance.id.into();
        self.on_hold = false;
        self.tries = 0;
        self.published = None;
        let known_to_have_started = instance.sidecar && instance.started && self.kind == ProbeKind::Startup;
        match (instance.adopted, known_to_have_started) {
            (false, _) => self.publish(self.initial()),
            (true, true) => self.publish(Verdict::Success),
            (true, false) => false,
        }
    }

    /// Returns the verdict to publish without running the probe, if any, and the next step.
    fn evaluate(
        &self,
        deleting: bool,
        instance: &InstanceView<'_>,
        probe: &Probe,
        now: Instant,
    ) -> (Option<Verdict>, Next) {
        let is_startup = self.kind == ProbeKind::Startup;
        let since = match instance.state {
            _ if self.on_hold => return (None, Next::Wait),
            InstanceState::Waiting | InstanceState::Ended { will_restart: true } => {
                return (Some(Verdict::Failure), Next::Wait);
            }
            InstanceState::Ended { will_restart: false } => return (Some(Verdict::Failure), Next::Stop),
            InstanceState::Running { since } => since,
        };
        // Liveness and startup probes must not kill a container that is already stopping. Readiness still matters
        // (PROBE-05).
        if deleting && self.kind != ProbeKind::Readiness {
            return (Some(Verdict::Success), Next::Stop);
        }
        let initial_delay = Duration::from_secs(probe.initial_delay_seconds.into());
        // A startup probe runs only until the container has started, and the other probes only afterwards.
        let is_due = now >= since + initial_delay && instance.started != is_startup;
        (None, if is_due { Next::Probe } else { Next::Wait })
    }

    fn publish(&mut self, verdict: Verdict) -> bool {
        self.published.replace(verdict) != Some(verdict)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::spec::Handler;

    const PROBE: Probe = Probe {
        handler: Handler::Exec,
        initial_delay_seconds: 5,
        period_seconds: 10,
        timeout_seconds: 1,
        success_threshold: 1,
        failure_threshold: 3,
        termination_grace_period_seconds: None,
    };

    fn view(id: &str, started: bool) -> View<'_> {
        let state = InstanceState::Running { since: Instant::ZERO };
        View {
            phase: Phase::Running,
            deleting: false,
            instance: Some(InstanceView { id, state, started, adopted: false, sidecar: false }),
        }
    }

    fn begin(prober: &mut Prober, view: &View<'_>) -> Next {
        prober.begin(view, &PROBE, Instant::from_secs(60)).next
    }

    #[test]
    fn initial_delay_counts_from_instance_start() {
        let mut prober = Prober::new(ProbeKind::Readiness);
        let early = prober.begin(&view("c1", true), &PROBE, Instant::from_secs(4));
        assert_eq!(early, Begun { changed: true, next: Next::Wait });
        assert_eq!(prober.published(), Some(Verdict::Failure));
        assert_eq!(prober.begin(&view("c1", true), &PROBE, Instant::from_secs(5)).next, Next::Probe);
    }

    #[test]
    fn startup_gates_other_probes_and_stops_after_verdict() {
        let (mut startup, mut liveness) = (Prober::new(ProbeKind::Startup), Prober::new(ProbeKind::Liveness));
        assert_eq!(begin(&mut liveness, &view("c1", false)), Next::Wait);
        assert_eq!(begin(&mut startup, &view("c1", false)), Next::Probe);
        assert_eq!(startup.finish(ProbeOutcome::Success, &PROBE), Finished::Done { changed: true });
        assert_eq!(begin(&mut startup, &view("c1", false)), Next::Wait, "on hold");
        assert_eq!(begin(&mut startup, &view("c1", true)), Next::Wait);
        assert_eq!(begin(&mut liveness, &view("c1", true)), Next::Probe);
    }

    #[test]
    fn verdict_needs_threshold_and_holds_until_next_instance() {
        let mut liveness = Prober::new(ProbeKind::Liveness);
        begin(&mut liveness, &view("c1", true));
        for changed in [false, false, true] {
            assert_eq!(liveness.finish(ProbeOutcome::Failure, &PROBE), Finished::Done { changed });
        }
        assert_eq!(begin(&mut liveness, &view("c1", true)), Next::Wait);
        assert_eq!(begin(&mut liveness, &view("c2", true)), Next::Probe);
        assert_eq!(liveness.published(), Some(Verdict::Success));
    }

    #[test]
    fn erroring_probe_is_tried_three_times_then_ignored() {
        let mut readiness = Prober::new(ProbeKind::Readiness);
        begin(&mut readiness, &view("c1", true));
        let results = [(); 3].map(|()| readiness.finish(ProbeOutcome::Error, &PROBE));
        assert_eq!(results, [Finished::Retry, Finished::Retry, Finished::Done { changed: false }]);
    }

    #[test]
    fn deletion_stops_liveness_but_not_readiness() {
        let deleting = View { deleting: true, ..view("c1", true) };
        assert_eq!(begin(&mut Prober::new(ProbeKind::Liveness), &deleting), Next::Stop);
        assert_eq!(begin(&mut Prober::new(ProbeKind::Readiness), &deleting), Next::Probe);
    }
}
