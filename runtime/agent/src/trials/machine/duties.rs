//! Derives the duties that a pod fulfils and fails from one observation.

use std::collections::BTreeMap;

use husk_api::trial::{Displaced, Duty, Fault, Good, Standing, Task};
use husk_release::{DutyReport, WorkReport};

use crate::trials::observation::{Activity, ContainerState, Observation, Run};

/// Maximum number of duties that one message names.
const MAX_NAMED: usize = 5;
/// Maximum number of names that a version has in its record.
const MAX_KNOWN: usize = 512;

/// The result of a compared version for one duty, from the worst to the best.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Answer {
    Failed,
    /// The version has not shown its result yet.
    Unknown,
    /// The container is ready, and is not known to report its work.
    Silent,
    Fulfilled,
}

pub(super) fn duty(container: &str, task: Task) -> Duty {
    Duty { container: container.into(), task }
}

/// Returns whether a duty is the same as another, or named below it.
fn includes(outer: &Duty, inner: &Duty) -> bool {
    outer.container == inner.container
        && match (&outer.task, &inner.task) {
            (Task::Named(outer), Task::Named(inner)) => is_below(inner, outer),
            (outer, inner) => std::mem::discriminant(outer) == std::mem::discriminant(inner),
        }
}

/// Returns whether the failure of one duty leaves another unproved. One without a name does so for its whole container.
pub(super) fn covers(doubt: &Duty, duty: &Duty) -> bool {
    includes(doubt, duty) || (doubt.container == duty.container && !matches!(doubt.task, Task::Named(_)))
}

/// Returns whether a container that fails this duty does nothing at all.
pub(super) fn is_essential(duty: &Duty) -> bool {
    matches!(duty.task, Task::Run | Task::Ready | Task::Report | Task::Work)
}

/// Returns false if a version's container names its duties, and this is not one of them.
pub(super) fn is_known(good: &Good, duty: &Duty) -> bool {
    let mut own = good.duties.iter().filter(|own| own.container == duty.container).peekable();
    !matches!(duty.task, Task::Named(_)) || own.peek().is_none() || own.any(|own| includes(own, duty))
}

/// Returns whether a fault of the restored version is a reason to try the reverted one, which may be the repair.
pub(super) fn is_disputed(reverted: &Displaced, fault: &Fault) -> bool {
    reverted.duties.iter().any(|duty| includes(duty, &fault.duty)) && !reverted.shared.contains(fault)
}

/// Returns the faults that no comparison has covered. A container that keeps exiting shows all kinds in turn.
pub(super) fn uncompared(faults: &[Fault], compared: &[Fault]) -> Vec<Fault> {
    let is_same = |old: &Fault, new: &Fault| {
        old == new || (old.duty.task == Task::Run && new.duty.task != Task::Run && covers(&old.duty, &new.duty))
    };
    faults.iter().filter(|new| !compared.iter().any(|old| is_same(old, new))).cloned().collect()
}

/// Removes the compared faults whose duty now has another symptom. The kinds without a name change with each start.
pub(super) fn forget_changed(compared: &mut Vec<Fault>, faults: &[Fault]) {
    let has_changed = |old: &Fault| faults.iter().any(|new| new.duty == old.duty && new.symptom != old.symptom);
    compared.retain(|old| !matches!(old.duty.task, Task::Named(_)) || !has_changed(old));
}

fn has_names(duties: &[Duty], container: &str) -> bool {
    duties.iter().any(|duty| duty.container == container && matches!(duty.task, Task::Named(_)))
}

fn is_below(name: &str, outer: &str) -> bool {
    name.strip_prefix(outer).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

/// Returns the most specific entry of a report that covers a name.
fn find<'a>(report: &'a WorkReport, name: &str) -> Option<&'a DutyReport> {
    report.duties.iter().filter(|entry| is_below(name, &entry.name)).max_by_key(|entry| entry.name.len())
}

impl Observation {
    /// Returns everything that fails. A container that reports in the `good` version must do so again.
    pub(super) fn faults(&self, good: Option<&Good>, restarted: &[usize]) -> Vec<Fault> {
        // A readiness gate belongs to no container.
        let is_gated = self.activity != Activity::Ready && self.containers.iter().all(|it| it.run >= Run::Ready);

        let mut faults = Vec::new();
        for (index, container) in self.containers.iter().enumerate() {
            let mut add = |task, symptom: &str| {
                faults.push(Fault { duty: duty(&container.name, task), symptom: symptom.into() });
            };
            if container.run == Run::Stopped || restarted.contains(&index) || self.activity == Activity::Failed {
                add(Task::Run, "stopped");
                continue;
            }

            if container.run == Run::Unready || is_gated {
                add(Task::Ready, if container.is_idle() { "idle" } else { "unready" });
            }
            match &container.report {
                None if good.is_some_and(|good| good.reports.contains_key(&container.name))
                    && container.run != Run::Completed =>
                {
                    add(Task::Report, "silent");
                }
                None => {}
                Some(report) => {
                    if container.is_idle() {
                        add(Task::Work, "idle");
                    }
                    for entry in &report.duties {
                        entry.symptom.iter().for_each(|symptom| add(Task::Named(entry.name.clone()), symptom));
                    }
                    if report.failing > 0 && report.duties.iter().all(|entry| entry.symptom.is_none()) {
                        add(Task::Count(report.failing), "failing");
                    }
                }
            }
        }
        faults
    }

    /// Returns the duties on which another version is compared.
    pub(super) fn disputed(&self, suspects: &[Fault]) -> Vec<Duty> {
        let mut disputed = Vec::new();
        for container in &self.containers {
            let own = suspects.iter().map(|fault| &fault.duty).filter(|duty| duty.container == container.name);
            let has_names = own.clone().any(|duty| matches!(duty.task, Task::Named(_)));

            // The other version might work only through a duty that this one has dropped.
            disputed.extend(own.filter(|duty| !(has_names && container.is_idle() && is_essential(duty))).cloned());
        }
        disputed
    }

    /// Returns this pod's result for one of the `asked` duties. `good` is its version.
    pub(super) fn answer(&self, duty: &Duty, asked: &[Duty], good: Option<&Good>) -> Answer {
        let verdict = |is_fulfilled| if is_fulfilled { Answer::Fulfilled } else { Answer::Failed };
        let Some(container) = self.container(duty) else {
            // The change has added or renamed the container.
            return if self.works() { Answer::Silent } else { Answer::Unknown };
        };

        match (&duty.task, &container.report) {
            _ if container.run == Run::Stopped => Answer::Unknown,
            (Task::Run, _) => Answer::Fulfilled,
            (Task::Ready, _) if container.is_idle() && container.run == Run::Unready => Answer::Failed,
            (Task::Ready, _) if container.run >= Run::Ready => Answer::Fulfilled,
            (Task::Ready, _) => Answer::Unknown,
            (_, None) if container.run == Run::Unready => Answer::Unknown,
            (_, None) if good.is_some_and(|good| good.reports.contains_key(&container.name)) => Answer::Unknown,
            (_, None) => Answer::Silent,
            (Task::Report, Some(_)) => Answer::Fulfilled,
            (Task::Work, Some(_)) => verdict(!container.is_idle()),
            (Task::Named(name), Some(report)) => verdict(find(report, name).is_some_and(|it| it.symptom.is_none())),
            (Task::Count(_), Some(report)) if !report.duties.is_empty() && has_names(asked, &container.name) => {
                Answer::Failed
            }
            (Task::Count(count), Some(report)) => verdict(report.failing < *count && !container.is_idle()),
        }
    }

    /// Returns the duties on which a `good` version can do better than this pod, which fails the `open` ones.
    /// `newer` are the good versions between the two.
    pub(super) fn questions(&self, good: &Good, open: &[Duty], newer: &[Good]) -> Vec<Duty> {
        let mut duties = Vec::from_iter(open.iter().filter(|duty| is_known(good, duty)).cloned());

        // A new duty that has never worked may be the mistyped successor of a dropped one.
        if duties.len() < open.len() {
            let is_wanted = |duty: &Duty| newer.iter().all(|it| it.standing != Standing::Proven || is_known(it, duty));
            duties.extend(good.duties.iter().filter(|duty| self.has_dropped(duty) && is_wanted(duty)).cloned());
        }

        // A version without names can only count.
        for ContainerState { name, report, .. } in &self.containers {
            let is_counted = has_names(open, name) && !has_names(&good.duties, name);
            duties.extend(report.as_ref().filter(|_| is_counted).map(|report| duty(name, Task::Count(report.failing))));
        }
        duties
    }

    fn has_dropped(&self, duty: &Duty) -> bool {
        let report = self.container(duty).and_then(|container| container.report.as_ref());
        matches!((&duty.task, report), (Task::Named(name), Some(report)) if find(report, name).is_none())
    }

    /// Returns the doubts that remain if only `suspects` have failed for the trial's time.
    pub(super) fn remaining_doubts(&self, doubts: &[Duty], suspects: &[Fault]) -> Vec<Duty> {
        let is_unproved =
            |doubt: &&Duty| matches!(doubt.task, Task::Named(_)) && self.answer(doubt, &[], None) != Answer::Fulfilled;
        let mut remaining = Vec::from_iter(doubts.iter().filter(is_unproved).cloned());

        for Fault { duty, .. } in suspects {
            if doubts.iter().any(|doubt| covers(doubt, duty)) && !remaining.contains(duty) {
                remaining.push(duty.clone());
            }
        }
        remaining
    }

    /// Records what the containers of a version report.
    pub(in crate::trials) fn describe(&self, good: &mut Good) {
        good.reports.retain(|name, _| self.containers.iter().any(|container| container.name == *name));

        for ContainerState { name, report, .. } in &self.containers {
            let Some(report) = report else { continue };
            good.reports.entry(name.clone()).or_insert(report.failing.into());

            for named in report.duties.iter().map(|entry| duty(name, Task::Named(entry.name.clone()))) {
                if good.duties.len() < MAX_KNOWN && !good.duties.iter().any(|known| includes(known, &named)) {
                    good.duties.push(named);
                }
            }
        }
    }

    /// Returns the cause of a pod's failure.
    pub(super) fn explain(&self, faults: &[Fault]) -> String {
        let reported = self.containers.iter().find_map(|container| explain_report(container, faults));
        match (reported, &self.failing_probe) {
            (Some(cause), _) if self.activity <= Activity::Unready => cause,
            (_, Some(probe)) if matches!(self.activity, Activity::Ready | Activity::Exited) => {
                format!("{}; {probe}", self.cause)
            }
            _ => self.cause.clone(),
        }
    }

    /// Returns the cause for each container that has one of these faults.
    pub(super) fn causes(&self, faults: &[Fault]) -> BTreeMap<String, String> {
        let mut causes = BTreeMap::new();
        for ContainerState { name, .. } in &self.containers {
            let own = Vec::from_iter(faults.iter().filter(|fault| fault.duty.container == *name).cloned());
            if !own.is_empty() {
                causes.insert(name.clone(), self.explain(&own));
            }
        }
        causes
    }

    fn container(&self, duty: &Duty) -> Option<&ContainerState> {
        self.containers.iter().find(|container| container.name == duty.container)
    }
}

/// Returns the message about those of the faults that come from a container's report, or from its absence.
fn explain_report(container: &ContainerState, faults: &[Fault]) -> Option<String> {
    let name = &container.name;
    let own = faults.iter().filter(|fault| fault.duty.container == *name);
    own.clone().find(|fault| !matches!(fault.duty.task, Task::Run | Task::Ready))?;

    let Some(report) = &container.report else {
        let message = format!("container {name} has not logged husk.dev/working, as its predecessor did");
        return (container.run == Run::Ready).then_some(message);
    };
    let total = report.working + report.failing;
    let message = format!("container {name} reports {}/{total} working: {}", report.working, report.cause);
    let message = message.trim_end_matches([':', ' ']);

    let named = own.filter_map(|fault| match &fault.duty.task {
        Task::Named(duty) => Some(format!("{duty} ({})", fault.symptom)),
        _ => None,
    });
    let named = Vec::from_iter(named.take(MAX_NAMED)).join(", ");
    Some(if named.is_empty() { message.into() } else { format!("{message}; failing: {named}") })
}
