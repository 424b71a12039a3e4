//! The deliberate differences from the kubelet. `docs/reference/api.md` has the reason for each name.

use super::compare::{Delay, FOREVER, Field, Mismatch, Series, TOLERANCE, are_close};
use super::queries::PostStart;
use super::recording::{Case, Millis};

/// Maximum time after which the kubelet repeats a failed sync: 10 s and a jitter of 50%.
const RESYNC: Millis = 15_000;
/// The shortest back-off.
const BACK_OFF: Millis = 10_000;
/// Time that the kubelet needs to confirm that a finished pod has no containers.
const CONFIRMATION: Millis = 2000;
const UNREADY: &str = "False ContainersNotReady";

/// A test for the mismatches that a difference causes.
pub(super) enum Rule {
    Time(fn(&Case, &Delay<'_>) -> bool),
    Status(fn(&Case, &Field<'_>) -> bool),
    Event(fn(&Case, &Series<'_>) -> bool),
}

/// The rules, with the name of their difference. No rule can accept other steps, another order or another
/// stop timeout.
pub(super) const RULES: &[(&str, Rule)] = &[
    ("back-off-end", Rule::Time(back_off_end)),
    ("back-off-after-kill", Rule::Time(skipped_back_off)),
    ("back-off-after-kill", Rule::Event(skipped_back_off_event)),
    ("start-retry", Rule::Time(start_retry)),
    ("probe-schedule", Rule::Time(probe_schedule_kill)),
    ("probe-schedule", Rule::Status(probe_schedule_started)),
    ("probe-schedule", Rule::Event(probe_schedule_events)),
    ("probe-schedule", Rule::Status(probe_schedule_late_success)),
    ("readiness-schedule", Rule::Status(readiness_schedule)),
    ("readiness-schedule", Rule::Event(readiness_schedule_events)),
    ("delay-after-startup", Rule::Status(delay_after_startup)),
    ("deletion-in-hook", Rule::Time(deletion_in_hook)),
    ("deletion-in-hook", Rule::Status(deletion_in_hook_phase)),
    ("deletion-in-hook", Rule::Status(deletion_in_hook_status)),
    ("shorter-grace", Rule::Time(shorter_grace)),
    ("last-probe-kill", Rule::Event(last_probe_kill_message)),
    ("status-in-hook", Rule::Status(status_in_hook)),
    ("status-in-hook", Rule::Status(unprobed_in_hook)),
    ("status-in-stop", Rule::Status(status_in_stop)),
    ("status-in-back-off", Rule::Status(status_in_back_off)),
    ("final-phase", Rule::Status(final_phase)),
    ("last-state", Rule::Status(last_state)),
    ("observed-generation", Rule::Status(observed_generation)),
    ("exit-signal", Rule::Status(exit_signal)),
    ("failed-start", Rule::Status(failed_start)),
    ("final-address", Rule::Status(final_address)),
    ("pod-level-request", Rule::Status(pod_level_request)),
    ("deletion-before-start", Rule::Status(deletion_before_start)),
    ("resize-status", Rule::Status(resize_status)),
    ("mount-retry", Rule::Event(mount_retry)),
    ("extra-events", Rule::Event(extra_events)),
    ("back-off-events", Rule::Event(back_off_events)),
    ("created-event", Rule::Event(created_event)),
    ("probe-in-stop", Rule::Event(probe_after_exit)),
    ("probe-in-stop", Rule::Event(sidecar_probe_after_deletion)),
    ("probe-schedule", Rule::Time(probe_schedule_sidecar)),
    ("last-probe-kill", Rule::Time(last_probe_kill_grace)),
    ("status-in-init-retry", Rule::Status(status_in_init_retry)),
];
/// Number of rules at the end of [`RULES`] whose situations the generator draws only from other seeds.
pub(super) const RARE_RULES: usize = 3;

/// Returns the index of the first rule that accepts a mismatch.
pub(super) fn explain(case: &Case, mismatch: &Mismatch<'_>) -> Option<usize> {
    RULES.iter().position(|(_, rule)| match (rule, mismatch) {
        (Rule::Time(accepts), Mismatch::Time(delay)) => accepts(case, delay),
        (Rule::Status(accepts), Mismatch::Status(field)) => accepts(case, field),
        (Rule::Event(accepts), Mismatch::Event(series)) => accepts(case, series),
        _ => false,
    })
}

/// The kubelet retries at its first sync after a back-off.
fn back_off_end(case: &Case, &Delay { previous, step, late }: &Delay<'_>) -> bool {
    let Some(failure) = case.last(step.subject, "step", step.kubelet - 1) else { return false };
    let is_retry = failure.value == "pull failed" || failure.value.starts_with("exit");
    let husk_waited = (previous.kubelet - failure.at) + (step.husk - previous.husk);
    is_retry && husk_waited >= BACK_OFF - TOLERANCE && (0..=RESYNC + TOLERANCE).contains(&late)
}

/// The kubelet restarts a container at once after the second kill by a probe.
fn skipped_back_off(case: &Case, &Delay { previous, step, late }: &Delay<'_>) -> bool {
    let kills = case.probe_kills(step.subject).filter(|at| *at < step.kubelet).count();
    step.name == "start" && previous.name.starts_with("exit") && kills == 2 && is_near(late, -BACK_OFF)
}

/// The kubelet has no event for a back-off that it skips.
fn skipped_back_off_event(case: &Case, series: &Series<'_>) -> bool {
    let is_skipped = series.kubelet.is_empty() && series.husk.len() == 1;
    series.text.starts_with("Warning BackOff") && is_skipped && case.probe_kills(series.subject).count() == 2
}

/// The kubelet's first retry of a failed start has no delay.
fn start_retry(case: &Case, &Delay { step, late, .. }: &Delay<'_>) -> bool {
    case.value(step.subject, "step", step.kubelet - 1) == "exit 128" && is_near(late, -BACK_OFF)
}

/// Returns how far the kubelet's runs of a probe can be from Husk's. That is zero for the only instance in a pod, which
/// starts together with the kubelet's timer, unless the initial delay ends between two later runs.
fn probe_offset(case: &Case, name: &str, kind: &str) -> Millis {
    let period = case.probe_time(name, kind, "periodSeconds");
    let is_alone = case.names().count() == 1 && case.times(name, "step", "start").count() == 1;
    if is_alone && case.probe_time(name, kind, "initialDelaySeconds") <= period { 0 } else { period }
}

/// A probe's kill is shifted by no more than its runs are.
fn probe_schedule_kill(case: &Case, &Delay { step, late, .. }: &Delay<'_>) -> bool {
    ["Startup", "Liveness"].iter().any(|kind| {
        let is_cause = case.probe_failures(step.subject, kind).any(|at| is_near(at, step.kubelet));
        matches!(step.name, "preStop" | "stop") && is_cause && late.abs() <= probe_offset(case, step.subject, kind)
    })
}

/// The next container waits for the kubelet's first run of a sidecar's startup probe.
fn probe_schedule_sidecar(case: &Case, &Delay { previous, step, late }: &Delay<'_>) -> bool {
    let period = case.probe_time(previous.subject, "Startup", "periodSeconds");
    case.is_sidecar(previous.subject) && step.name.starts_with("pull") && (0..=period + TOLERANCE).contains(&late)
}

/// A startup probe succeeds up to a period sooner in Husk.
fn probe_schedule_started(case: &Case, field: &Field<'_>) -> bool {
    let period = case.probe_time(field.subject, "Startup", "periodSeconds");
    field.topic == "started"
        && case.value(field.subject, "started", field.to) == field.husk
        && field.husk == "true"
        && field.lasts_at_most(period)
}

/// After a first run that came too early, Husk's startup probe succeeds less than a period after the kubelet's.
fn probe_schedule_late_success(case: &Case, field: &Field<'_>) -> bool {
    case.names().any(|name| {
        let period = case.probe_time(name, "Startup", "periodSeconds");
        let is_unstarted = (field.subject, field.topic, field.husk) == (name, "started", "false");
        case.probe_time(name, "Startup", "initialDelaySeconds") > period
            && case.times(name, "started", "true").any(|at| field.is_within(at, at + period / 2))
            && (is_unstarted || is_unready(field, name, field.husk, field.kubelet))
    })
}

/// A startup or liveness probe fails equally often, at shifted times.
fn probe_schedule_events(case: &Case, series: &Series<'_>) -> bool {
    let Some(kind) = failed_probe(series).filter(|kind| *kind != "Readiness") else { return false };
    let Series { subject, kubelet, husk, .. } = series;

    // A probe that fails until the deletion can fit in one more run.
    let period = case.probe_time(subject, kind, "periodSeconds");
    let is_cut_off = case.times(subject, "event", "Normal Killing").all(|at| at >= case.deleted())
        && kubelet.last().is_some_and(|last| (case.deleted() - last).abs() <= period);
    let common = kubelet.len().min(husk.len());
    // If the initial delay ends between two of the kubelet's runs, Husk's first run comes before the next of those.
    let delay = case.probe_time(subject, kind, "initialDelaySeconds");
    let is_early = delay > period && kubelet.is_empty() && case.probe_kills(subject).next().is_none();

    kubelet.len().abs_diff(husk.len()) <= usize::from(is_cut_off || is_early)
        && are_close(&kubelet[..common], &husk[..common], probe_offset(case, subject, kind).max(TOLERANCE))
}

/// A container is ready sooner in Husk, by up to one period of its startup probe and one of its readiness probe.
fn readiness_schedule(case: &Case, field: &Field<'_>) -> bool {
    case.names().any(|name| {
        let period = ["Startup", "Readiness"].map(|kind| case.probe_time(name, kind, "periodSeconds")).iter().sum();
        let is_ready_then = case.times(name, "ready", "true").any(|at| is_near(at, field.to));
        is_unready(field, name, field.kubelet, field.husk) && is_ready_then && field.lasts_at_most(period)
    })
}

/// Both report the same failures of a readiness probe, but not equally often.
fn readiness_schedule_events(case: &Case, series: &Series<'_>) -> bool {
    let reach = case.probe_time(series.subject, "Readiness", "periodSeconds").max(TOLERANCE);
    let covers = |these: &[Millis], those: &[Millis]| {
        these.iter().all(|this| those.iter().any(|that| (this - that).abs() <= reach))
    };
    failed_probe(series) == Some("Readiness")
        && covers(&series.kubelet, &series.husk)
        && covers(&series.husk, &series.kubelet)
}

/// Husk counts the initial delay from the success of the startup probe.
fn delay_after_startup(case: &Case, field: &Field<'_>) -> bool {
    case.names().filter(|name| case.container(name)["startupProbe"].is_object()).any(|name| {
        let delay = case.probe_time(name, "Readiness", "initialDelaySeconds");
        let ends_with_delay = case.times(name, "started", "true").any(|at| is_near(at + delay, field.to));
        is_unready(field, name, field.husk, field.kubelet) && ends_with_delay && field.lasts_at_most(delay)
    })
}

/// The kubelet stops a pod at the end of a `postStart` hook, and Husk at the deletion.
fn deletion_in_hook(case: &Case, &Delay { previous, step, .. }: &Delay<'_>) -> bool {
    let is_immediate = matches!(previous.name, "delete" | "gone") && step.husk == previous.husk;
    is_immediate && case.hook_at_deletion().is_some_and(|hook| is_near(hook.to, step.kubelet))
}

/// Husk's pod is Running from the cancellation of that hook.
fn deletion_in_hook_phase(case: &Case, field: &Field<'_>) -> bool {
    (field.topic, field.kubelet, field.husk) == ("phase", "Pending", "Running")
        && case.hook_at_deletion().is_some_and(|hook| field.is_within(case.deleted(), hook.to))
}

/// Only the kubelet completes that hook, which makes the container started and ready.
fn deletion_in_hook_status(case: &Case, field: &Field<'_>) -> bool {
    case.hook_at_deletion().is_some_and(|hook| {
        let is_unstarted = (field.subject, field.topic, field.husk) == (hook.container, "started", "false");
        field.from >= hook.to && (is_unstarted || is_unready(field, hook.container, field.husk, field.kubelet))
    })
}

/// The kubelet kills at the end of the first grace period, and Husk at the end of the shortest.
fn shorter_grace(case: &Case, &Delay { previous, step, late }: &Delay<'_>) -> bool {
    let periods = || case.facts.iter().filter_map(|fact| fact.what["delete"]["gracePeriodSeconds"].as_i64());
    let cut = periods().next().zip(periods().min()).map_or(0, |(first, shortest)| first - shortest);
    let is_forced = previous.name == "gone" && step.husk - previous.husk <= TOLERANCE;
    step.name == "exit 137" && (is_near(late, cut * 1000) || is_forced)
}

/// The kubelet treats a probe's kill of the last app as the end of the pod, and so applies the pod's grace period.
fn last_probe_kill_grace(case: &Case, &Delay { step, late, .. }: &Delay<'_>) -> bool {
    let pod_grace = case.spec["terminationGracePeriodSeconds"].as_i64().unwrap_or_default() * 1000;
    let is_cut = |kind: &&str| {
        let grace = case.probe_time(step.subject, kind, "terminationGracePeriodSeconds");
        grace > 0 && is_near(late, pod_grace - grace)
    };
    case.last_probe_kill(step.subject).is_some() && ["Startup", "Liveness"].iter().any(is_cut)
}

/// Only Husk names the probe in the event for the kill of the last app.
fn last_probe_kill_message(case: &Case, series: &Series<'_>) -> bool {
    let Some(kill) = case.last_probe_kill(series.subject) else { return false };
    if series.text.starts_with("Normal Killing Stopping container") {
        return series.kubelet == [kill] && series.husk.is_empty();
    }
    series.text.starts_with("Normal Killing")
        && series.text.ends_with("probe")
        && are_close(&series.husk, &[kill], TOLERANCE)
}

/// The kubelet publishes no status from the start of a container to the end of its `postStart` hook.
fn status_in_hook(case: &Case, field: &Field<'_>) -> bool {
    // The next container's hook, and the first retry of a failed one, follow without a pause.
    let extend = |end: Millis, next: PostStart<'_>| if is_near(next.from, end) { end.max(next.to) } else { end };
    let covers = |hook: &PostStart<'_>| field.is_within(hook.from, case.post_starts().fold(hook.to, extend));

    let mut own = case.post_starts().filter(|hook| hook.container == field.subject);
    let is_in_hook = own.any(|hook| (hook.from..hook.to).contains(&(field.from + TOLERANCE)));

    case.post_starts().filter(covers).any(|hook| match field.topic {
        "Ready" | "ContainersReady" => [field.kubelet, field.husk].iter().all(|value| value.contains(hook.container)),
        "state" if is_in_hook || field.subject == hook.container => field.husk.starts_with("waiting"),
        "ready" | "started" if is_in_hook || field.subject == hook.container => false,
        "containerID" | "imageID" if is_in_hook || field.subject == hook.container => field.kubelet.is_empty(),
        "phase" | "Initialized" => false,
        _ => is_published_later(case, field),
    })
}

/// If the pod is deleted during that hook, the kubelet never runs the startup probe of an app that started before it.
fn unprobed_in_hook(case: &Case, field: &Field<'_>) -> bool {
    let Some(hook) = case.hook_at_deletion() else { return false };
    let mut others = case.names().filter(|name| *name != hook.container && !case.is_sidecar(name));
    others.any(|name| {
        let is_unstarted = (field.subject, field.topic, field.kubelet) == (name, "started", "false");
        case.container(name)["startupProbe"].is_object()
            && (is_unstarted || is_unready(field, name, field.kubelet, field.husk))
    })
}

/// The kubelet reports an exit only after all containers of the pod have stopped.
fn status_in_stop(case: &Case, field: &Field<'_>) -> bool {
    let Some((from, to)) = case.termination() else { return false };
    let has_exited = |name: &str| case.value(name, "step", field.from + TOLERANCE).starts_with("exit");

    field.is_within(from, to)
        && match field.topic {
            "state" | "ready" | "started" => has_exited(field.subject) && is_published_later(case, field),
            "Initialized" => case.names().any(has_exited),
            topic if topic.ends_with("observedGeneration") => case.deleted() > from && is_published_later(case, field),
            "Ready" | "ContainersReady" => {
                let mut differing =
                    case.names().filter(|name| field.kubelet.contains(name) != field.husk.contains(name));
                field.husk.starts_with(UNREADY) && differing.all(|name| field.husk.contains(name) && has_exited(name))
            }
            _ => false,
        }
}

/// The kubelet's status shows the result of its previous sync, and syncs are rare during a back-off.
fn status_in_back_off(case: &Case, field: &Field<'_>) -> bool {
    let Field { subject, kubelet, husk, from, .. } = *field;
    let state = case.value(subject, "state", from + TOLERANCE);
    let has_backed_off = case.value(subject, "event", from + TOLERANCE).starts_with("Warning BackOff");
    let is_stale = match field.topic {
        "state" if husk.starts_with("waiting ImagePullBackOff") => {
            kubelet.starts_with("waiting") && case.value(subject, "step", from) == "pull failed"
        }
        "state" => has_backed_off && kubelet.starts_with("terminated") && husk.starts_with("waiting CrashLoopBackOff"),
        "lastState" => has_backed_off && husk == state,
        _ => false,
    };
    is_stale && field.lasts_at_most(2 * RESYNC)
}

/// Under the pod's policy Never, the kubelet publishes no status while an init container runs again.
fn status_in_init_retry(case: &Case, field: &Field<'_>) -> bool {
    let name = field.subject;
    let is_rerun = case.spec["restartPolicy"] == "Never"
        && name.starts_with("init")
        && case.value(name, "state", field.from + TOLERANCE).starts_with("terminated Error");
    let is_current = match field.topic {
        "state" => field.husk == "running" || field.husk.starts_with("waiting CrashLoopBackOff"),
        "started" => field.husk == "true",
        "restartCount" | "lastState" => is_published_later(case, field),
        _ => false,
    };
    is_rerun && is_current && case.times(name, "step", "exit").any(|at| field.is_within(0, at))
}

/// The kubelet publishes the final phase in a later sync.
fn final_phase(case: &Case, field: &Field<'_>) -> bool {
    let is_final = field.topic == "phase" && field.husk == case.value("pod", "phase", FOREVER);
    is_final && field.lasts_at_most(CONFIRMATION)
}

/// The kubelet loses `lastState` when it removes the container. Husk's must be the exit before the current instance.
fn last_state(case: &Case, field: &Field<'_>) -> bool {
    let at = field.from + TOLERANCE;
    let exits = case.trace.iter().filter(|entry| entry.is(field.subject, "step", "exit") && entry.at <= at);
    let has_exited = case.value(field.subject, "step", at).starts_with("exit");
    let code = exits.rev().nth(usize::from(has_exited)).and_then(|exit| exit.value.strip_prefix("exit"));
    field.topic == "lastState" && field.kubelet.is_empty() && code.is_some_and(|code| field.husk.ends_with(code))
}

/// Husk observes a new image only when the old container has exited.
fn observed_generation(case: &Case, field: &Field<'_>) -> bool {
    let is_replaced = |name: &str| {
        let stop = case.times(name, "event", "Normal Killing").next().filter(|at| *at < case.deleted());
        stop.zip(case.times(name, "step", "exit").next()).is_some_and(|(from, to)| field.is_within(from, to))
    };
    field.topic == "observedGeneration" && field.husk < field.kubelet && case.names().any(is_replaced)
}

/// Only Husk names the signal that has ended a container.
fn exit_signal(_case: &Case, field: &Field<'_>) -> bool {
    matches!((field.topic, field.kubelet, field.husk), ("state.signal" | "lastState.signal", "", "9"))
}

/// A container that has failed to start has the cause as its message in Husk, and a start time under the kubelet.
fn failed_start(case: &Case, field: &Field<'_>) -> bool {
    let Some((state, detail)) = field.topic.split_once('.') else { return false };
    case.value(field.subject, state, field.from).starts_with("terminated StartError")
        && matches!((detail, field.kubelet, field.husk), ("message", "", _) | ("startedAt", _, ""))
}

/// The kubelet can lose the address of a pod whose containers have all exited.
fn final_address(case: &Case, field: &Field<'_>) -> bool {
    let is_over = case.names().all(|name| case.times(name, "step", "exit").all(|at| at <= field.from));
    matches!(field.topic, "podIP" | "podIPs") && field.kubelet.is_empty() && is_over
}

/// The kubelet derives a container's CPU request from its cgroup, which has the pod's if the container has none.
fn pod_level_request(case: &Case, field: &Field<'_>) -> bool {
    let Some(cpu) = case.spec["resources"]["limits"]["cpu"].as_str() else { return false };
    field.topic == "resources" && field.kubelet.replace(&format!("\"cpu\":\"{cpu}\","), "") == field.husk
}

/// Both report a missing volume at once, and then repeat that on their own schedules.
fn mount_retry(_case: &Case, series: &Series<'_>) -> bool {
    let first = series.kubelet.first().zip(series.husk.first());
    series.text == "Warning FailedMount" && first.is_some_and(|(kubelet, husk)| is_near(*kubelet, *husk))
}

/// The final status differs if a pod is deleted before all of its containers have started.
fn deletion_before_start(case: &Case, field: &Field<'_>) -> bool {
    let never_started = |name: &str| case.times(name, "step", "start").next().is_none();
    let is_finalized = match (field.topic, field.husk) {
        ("state", "terminated ContainerStatusUnknown 137" | "waiting PodInitializing") => never_started(field.subject),
        ("Initialized", "True") => {
            case.value("pod", "Initialized", case.deleted()) == "True" && case.names().any(never_started)
        }
        ("Ready" | "ContainersReady", "False PodFailed") => {
            field.kubelet.starts_with(UNREADY) && case.names().any(never_started)
        }
        _ => false,
    };
    is_finalized && field.to == FOREVER
}

/// The resource fields differ before a container's first start, and after the deletion.
fn resize_status(case: &Case, field: &Field<'_>) -> bool {
    match field.topic {
        "allocatedResources" | "resources" if field.kubelet.is_empty() => {
            case.value(field.subject, "containerID", field.from).is_empty()
        }
        "PodResizePending.lastProbeTime" => field.husk.is_empty(),
        "PodResizePending" => field.husk.is_empty() && field.is_within(case.deleted(), FOREVER),
        _ => false,
    }
}

/// Each of Husk's own events must coincide with the step that it reports.
fn extra_events(case: &Case, series: &Series<'_>) -> bool {
    let step = match series.text.split(' ').collect::<Vec<_>>()[1..] {
        ["Scheduled" | "ResizeStarted" | "ResizeDeferred" | "ResizeInfeasible", ..] => "apply".into(),
        ["Completed", ..] => "exit 0".into(),
        ["Failed", "Container", .., "exit", "code", code, _] => format!("exit {code}"),
        _ => return false,
    };
    let has_step = |event: &Millis| case.times(series.subject, "step", &step).any(|at| is_near(at, *event));
    series.kubelet.is_empty() && series.husk.iter().all(has_step)
}

/// The kubelet reports a back-off at each sync, which may be never for a pull. Husk reports it once.
fn back_off_events(case: &Case, series: &Series<'_>) -> bool {
    let failures: Vec<_> = if series.text.starts_with("Warning BackOff") {
        let exit = |at: &Millis| case.last(series.subject, "step", *at).map(|step| step.at);
        let mut exits: Vec<_> = series.kubelet.iter().filter_map(exit).collect();
        exits.dedup();
        exits
    } else if series.text.starts_with("Normal BackOff") || series.text.ends_with("Error: ImagePullBackOff") {
        case.times(series.subject, "step", "pull failed").collect()
    } else {
        return false;
    };
    are_close(&series.husk, &failures, TOLERANCE)
}

/// Husk reports `Created` only for an instance that starts.
fn created_event(case: &Case, series: &Series<'_>) -> bool {
    let starts: Vec<_> = case.times(series.subject, "step", "start").collect();
    series.text == "Normal Created" && are_close(&series.husk, &starts, TOLERANCE)
}

/// The kubelet probes a container until its exit is in the status.
fn probe_after_exit(_case: &Case, series: &Series<'_>) -> bool {
    let is_probe = series.text.starts_with("Warning Unhealthy");
    is_probe && series.text.ends_with("container is not running") && series.husk.is_empty()
}

/// The kubelet continues a sidecar's startup probe after the deletion.
fn sidecar_probe_after_deletion(case: &Case, series: &Series<'_>) -> bool {
    let kubelet = series.kubelet.iter().copied().filter(|at| *at <= case.deleted()).collect();
    let until_deletion = Series { kubelet, husk: series.husk.clone(), ..*series };
    case.is_sidecar(series.subject) && probe_schedule_events(case, &until_deletion)
}

fn is_near(left: Millis, right: Millis) -> bool {
    left.abs_diff(right) <= TOLERANCE.unsigned_abs()
}

/// Returns the kind of probe whose failure an event reports.
fn failed_probe<'a>(series: &Series<'a>) -> Option<&'a str> {
    series.text.strip_prefix("Warning Unhealthy ")?.strip_suffix(" probe failed")
}

/// Returns whether `value` of the field reports a container as unready, and `other` does not.
fn is_unready(field: &Field<'_>, name: &str, value: &str, other: &str) -> bool {
    match field.topic {
        "ready" => field.subject == name && value == "false",
        "Ready" | "ContainersReady" => value.starts_with(UNREADY) && value.contains(name) && !other.contains(name),
        _ => false,
    }
}

fn is_published_later(case: &Case, field: &Field<'_>) -> bool {
    let mut later = case.trace.iter().filter(|entry| entry.at >= field.from);
    later.any(|entry| entry.is(field.subject, field.topic, "") && entry.value == field.husk)
}
