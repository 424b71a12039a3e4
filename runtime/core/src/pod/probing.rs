//! Schedules a container's probes and applies their results (PROBE-03 to PROBE-07, PROBE-15).

use alloc::format;
use core::hash::Hasher as _;

use fnv::FnvHasher;
use serde::{Deserialize, Serialize};

use super::first_period::Failure;
use super::{Pod, SyncContext};
use crate::event::EventKind;
use crate::ids::InstanceRef;
use crate::messages::{Action, ProbeOutcome};
use crate::prober::{Finished, InstanceState as Seen, InstanceView, Next, Prober, View};
use crate::runtime::{Instance, InstanceState, Verdict, Verdicts};
use crate::spec::{ContainerKind, ContainerSpec, ProbeKind};
use crate::time::{Duration, Instant};

/// One probe of a container and when it is due.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct ProbeTask {
    prober: Prober,
    /// When to evaluate the probe next, or `None` to wait for a state change.
    due: Option<Instant>,
    /// Run number of the probe in flight.
    asked: Option<u32>,
    /// When the last run was due. The period is measured from this time.
    tick: Instant,
    next_run: u32,
}

/// The result of one probe run.
pub(crate) struct ProbeResult<'a> {
    pub(crate) instance: &'a InstanceRef,
    pub(crate) kind: ProbeKind,
    pub(crate) run: u32,
    pub(crate) outcome: ProbeOutcome,
    /// The probe's output, for the event.
    pub(crate) message: &'a str,
}

impl Pod {
    /// Starts the probes of a running container. Those without an initial delay are due immediately.
    pub(super) fn arm_probes(&mut self, index: usize, context: &SyncContext<'_>) {
        if self.gone {
            return;
        }
        let container = self.container(index);
        let kinds = ProbeKind::ALL.map(|kind| container.probe(kind).is_some().then_some(kind));
        self.slots[index].started_up = None;
        let probes = &mut self.slots[index].probes;
        for kind in kinds.into_iter().flatten() {
            if probes.iter().all(|task| task.prober.kind() != kind) {
                probes.reserve_exact(1);
                let prober = Prober::new(kind);
                probes.push(ProbeTask { prober, due: None, asked: None, tick: context.now, next_run: 0 });
            }
        }
        for task in probes {
            // Every instance gets all its attempts, even if the previous one exited between two failures (PROBE-07).
            task.prober.forget_counts();
            (task.due, task.asked) = (Some(context.now), None);
        }
    }

    /// Resets the probes of an exited container: runs in flight become stale and published results are withdrawn.
    /// The probes become due at once, because only their next evaluation withdraws a result.
    pub(super) fn disarm_probes(&mut self, index: usize, context: &SyncContext<'_>) {
        for task in &mut self.slots[index].probes {
            (task.due, task.asked) = (Some(context.now), None);
        }
    }

    /// Stops all but the readiness probes of a terminating pod (PROBE-05). Their runs in flight become stale.
    pub(super) fn stop_liveness_and_startup_probes(&mut self, context: &SyncContext<'_>) {
        for slot in &mut self.slots {
            let is_live = slot.is_live();
            for task in slot.probes.iter_mut().filter(|task| task.prober.kind() != ProbeKind::Readiness) {
                // Another evaluation would count as a success, and report a container that is still starting as started.
                let keeps_verdict = is_live && task.prober.kind() == ProbeKind::Startup;
                (task.due, task.asked) = ((!keeps_verdict).then_some(context.now), None);
            }
        }
    }

    /// Keeps an instance whose `postStart` hook will never finish from being reported as started or ready (HOOK-01).
    pub(super) fn withhold_readiness(&mut self, index: usize) {
        self.publish(index, ProbeKind::Startup, Some(Verdict::Unknown));
        self.publish(index, ProbeKind::Readiness, Some(Verdict::Failure));
    }

    /// Resets the probe counters after a restore, because those in the record may be outdated.
    pub(super) fn reset_probe_counts(&mut self, index: usize) {
        self.slots[index].probes.iter_mut().for_each(|task| task.prober.forget_counts());
    }

    /// Stops the probes of an instance that is being killed.
    pub(super) fn stop_probes(&mut self, index: usize) {
        for task in &mut self.slots[index].probes {
            (task.due, task.asked) = (None, None);
        }
    }

    /// Runs the due probes if nothing else is due. Returns true if the pod needs a full sync, because something else is
    /// due or, rarely, a verdict changed.
    pub(crate) fn run_due_probes(&mut self, due: Instant, context: &mut SyncContext<'_>) -> bool {
        let just_before = Instant::from_nanos(due.as_nanos().saturating_sub(1));
        let others = self.next_wake_except_probes(just_before);
        others.is_some_and(|at| at <= context.now) || self.drive_probes(context)
    }

    /// Applies a probe result. Returns true if the pod needs a full sync.
    pub(crate) fn handle_probe_result(&mut self, result: ProbeResult<'_>, context: &mut SyncContext<'_>) -> bool {
        let overdue = self.wake.is_some_and(|due| due <= context.now);
        let changed = self.record_probe_result(result, context);
        overdue || changed || self.drive_probes(context)
    }

    /// Stops the probes of all containers.
    pub(super) fn stop_all_probes(&mut self) {
        for index in 0..self.slots.len() {
            self.stop_probes(index);
        }
    }

    /// Evaluates every probe that is due. Returns true if a verdict changed.
    pub(super) fn drive_probes(&mut self, context: &mut SyncContext<'_>) -> bool {
        let mut changed = false;
        for index in 0..self.slots.len() {
            for task in 0..self.slots[index].probes.len() {
                if self.slots[index].probes[task].due.is_some_and(|due| due <= context.now) {
                    changed |= self.drive_probe(index, task, context);
                }
            }
        }
        changed
    }

    /// Returns the time from which a probe's initial delay counts: the start of the instance, or the success of its
    /// startup probe if it has one (PROBE-03).
    fn probe_origin(&self, index: usize, kind: ProbeKind, context: &SyncContext<'_>) -> Option<Instant> {
        let slot = &self.slots[index];
        let since = slot.started_up.or(self.runtime.sorted().first(&slot.name)?.started_at)?;
        let period = Duration::from_secs(self.container(index).probe(kind)?.period_seconds.into());

        // Containers that started within one period of `spread_probes_after` get jitter, so that their probes do not
        // coincide.
        let spreads = context.config.spread_probes_after.is_some_and(|start| since.saturating_since(start) < period);
        Some(if spreads { since + jitter(period, &[&self.uid.0, &slot.name, kind.as_str()]) } else { since })
    }

    /// Evaluates one due probe and requests a run if it may start. Returns true if its verdict changed.
    fn drive_probe(&mut self, index: usize, task: usize, context: &mut SyncContext<'_>) -> bool {
        let kind = self.slots[index].probes[task].prober.kind();
        let name = self.slots[index].name.clone();
        let Some(probe) = self.container(index).probe(kind).cloned() else {
            self.slots[index].probes[task].due = None;
            return false;
        };
        let origin = self.probe_origin(index, kind, context);
        let newest = self.runtime.sorted().first(&name);
        let view = View {
            phase: self.status.phase,
            deleting: !self.may_start_containers(),
            instance: newest.map(|instance| InstanceView {
                id: &instance.id,
                state: match instance.state {
                    InstanceState::Running => Seen::Running { since: origin.unwrap_or(context.now) },
                    // If the container restarts, its start re-arms the prober. Otherwise the prober stays idle.
                    InstanceState::Exited => Seen::Ended { will_restart: true },
                    InstanceState::Created | InstanceState::Unknown => Seen::Waiting,
                },
                started: has_started(self.container(index), instance),
                sidecar: self.slots[index].kind == ContainerKind::Init,
                adopted: false,
            }),
        };
        // Waiting for the initial delay is the only case in which time alone makes the probe due. That does not apply
        // if the probe is also blocked by a pending startup probe or by its own verdict.
        let delay = Duration::from_secs(u64::from(probe.initial_delay_seconds));
        let waits_only_for_delay =
            view.instance.is_some_and(|instance| instance.started != (kind == ProbeKind::Startup));
        let delay_ends_at = newest
            .filter(|instance| waits_only_for_delay && instance.state == InstanceState::Running)
            .and(origin)
            .map(|origin| origin + delay)
            .filter(|at| *at > context.now);
        let task = &mut self.slots[index].probes[task];
        // Measure from the due time. The driver wakes slightly late, which would otherwise lengthen every period.
        let tick = task.due.unwrap_or(context.now);
        let decision = task.prober.begin(&view, &probe, context.now);
        task.due = if decision.next == Next::Wait && !task.prober.is_on_hold() { delay_ends_at } else { None };
        let next_run = (decision.next == Next::Probe).then(|| {
            let run = task.next_run;
            task.next_run = task.next_run.wrapping_add(1);
            (task.asked, task.tick) = (Some(run), tick);
            run
        });
        let published = task.prober.published();
        let changed = self.publish(index, kind, published);
        if let (Some(run), Some(live)) = (next_run, self.slots[index].live()) {
            let instance = self.instance_ref(index, live.attempt);
            let timeout = Duration::from_secs(u64::from(probe.timeout_seconds));
            context.emit(Action::RunProbe { instance, kind, run, timeout });
        }
        changed
    }

    /// Records a probe result. Returns true if the verdict changed.
    fn record_probe_result(&mut self, result: ProbeResult<'_>, context: &mut SyncContext<'_>) -> bool {
        let ProbeResult { instance: at, kind, run, outcome, message } = result;
        let Some(index) = self.slot_named(&at.container) else { return false };
        if self.slots[index].current(at.attempt).is_none() {
            return false;
        }
        let Some(probe) = self.container(index).probe(kind).cloned() else { return false };
        let has_failed = matches!(outcome, ProbeOutcome::Failure | ProbeOutcome::Unknown);
        let origin = has_failed.then(|| self.probe_origin(index, kind, context)).flatten();
        let tasks = &mut self.slots[index].probes;
        let Some(task) = tasks.iter_mut().find(|t| t.prober.kind() == kind && t.asked == Some(run)) else {
            return false;
        };
        task.asked = None;

        let next = match origin.map(|origin| Failure::of(kind, &probe, origin, task.tick, context.now)) {
            Some(Failure::Ignored { next }) => {
                task.prober.forget_counts();
                task.due = Some(next.max(context.now));
                return false;
            }
            Some(Failure::Retried { next }) => next,
            Some(Failure::Counted) | None => task.tick + Duration::from_secs(probe.period_seconds.max(1).into()),
        };

        match task.prober.finish(outcome, &probe) {
            Finished::Retry => {
                task.due = Some(context.now);
                return false;
            }
            Finished::Done { .. } => task.due = (!task.prober.is_on_hold()).then(|| next.max(context.now)),
        }
        let published = task.prober.published();
        let changed = self.publish(index, kind, published);
        let name = kind.as_str();
        let event = match outcome {
            ProbeOutcome::Success => None,
            ProbeOutcome::Warning => Some(("ProbeWarning", format!("{name} probe warning: {message}"))),
            ProbeOutcome::Failure | ProbeOutcome::Unknown => {
                Some(("Unhealthy", format!("{name} probe failed: {message}")))
            }
            ProbeOutcome::Error => {
                Some(("Unhealthy", format!("{name} probe errored and resulted in unknown state: {message}")))
            }
        };
        if let Some((reason, message)) = event {
            self.event(context, Some(index), EventKind::Warning, reason, message);
        }
        if kind == ProbeKind::Startup && published == Some(Verdict::Success) {
            // The other probes start immediately instead of one period later (PROBE-03, PROBE-15).
            self.slots[index].started_up = Some(context.now);
            for task in self.slots[index].probes.iter_mut().filter(|task| task.prober.kind() != kind) {
                task.due = Some(context.now);
            }
        }
        changed
    }

    /// Returns when the next probe is due.
    pub(super) fn next_probe(&self) -> Option<Instant> {
        self.slots.iter().flat_map(|slot| &slot.probes).filter_map(|task| task.due).min()
    }

    /// Stores a probe's verdict in the container's newest instance. Returns true if the verdict changed.
    fn publish(&mut self, index: usize, kind: ProbeKind, verdict: Option<Verdict>) -> bool {
        let name = &self.slots[index].name;
        let Some(newest) = self.runtime.newest_mut(name) else { return false };
        core::mem::replace(verdict_mut(&mut newest.verdicts, kind), verdict) != verdict
    }
}

/// Returns a fraction of `period` that is deterministic for `names` and evenly distributed across different names.
fn jitter(period: Duration, names: &[&str]) -> Duration {
    let mut hasher = FnvHasher::default();
    for name in names {
        hasher.write(name.as_bytes());
        hasher.write_u8(0);
    }
    let hash = hasher.finish();
    // The low bits are the best mixed.
    let part = (period.as_nanos() * u128::from(hash as u32)) >> 32;
    Duration::from_nanos(u64::try_from(part).unwrap_or(u64::MAX))
}

fn verdict_mut(verdicts: &mut Verdicts, kind: ProbeKind) -> &mut Option<Verdict> {
    match kind {
        ProbeKind::Liveness => &mut verdicts.liveness,
        ProbeKind::Readiness => &mut verdicts.readiness,
        ProbeKind::Startup => &mut verdicts.startup,
    }
}

/// Returns the container status field `started`: true if the instance is running and its startup probe, if any,
/// succeeded.
pub(super) fn has_started(container: &ContainerSpec, instance: &Instance) -> bool {
    instance.state == InstanceState::Running
        && (container.startup_probe.is_none() || instance.verdicts.startup == Some(Verdict::Success))
}
