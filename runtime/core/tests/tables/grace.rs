//! Grace periods of containers and pods.

use husk_core::grace::{container_grace_seconds, pod_grace, stop_timeout_seconds};
use husk_core::runtime::StopReason;
use husk_core::spec::{ContainerSpec, Handler, PodSpec, Probe};

use super::{cell_matches, rows};

/// From "Probe-level terminationGracePeriodSeconds" and "Stopping a container, in order", 1 and 3: the deletion's grace
/// period applies, or else the spec's. A liveness or startup kill uses that probe's own, and an override (eviction)
/// replaces them all.
///
/// `-` means not set. All values are in seconds.
const CONTAINER: &str = "
override | deletion | cause    | liveness | startup | pod | grace
-        | -        | other    | -        | -       | 30  | 30
-        | -        | other    | 5        | 7       | 30  | 30
-        | -        | liveness | 5        | 7       | 30  | 5
-        | -        | startup  | 5        | 7       | 30  | 7
-        | -        | liveness | -        | 7       | 30  | 30
-        | -        | startup  | 5        | -       | 30  | 30
-        | -        | liveness | 90       | -       | 30  | 90
-        | 10       | other    | 5        | 7       | 30  | 10
-        | 10       | liveness | 5        | 7       | 30  | 10
-        | 60       | startup  | 5        | 7       | 30  | 60
-        | 0        | other    | -        | -       | 30  | 0
3        | -        | other    | -        | -       | 30  | 3
3        | 10       | liveness | 5        | 7       | 30  | 3
0        | 10       | other    | -        | -       | 30  | 0
-        | -        | other    | -        | -       | 0   | 0
-        | -        | other    | -        | -       | -   | 2
";

// spec: PROBE-04
#[test]
fn container_grace_matches_table() {
    for (cells, line) in rows(CONTAINER) {
        let seconds = |cell: usize| cells[cell].parse::<i64>().ok();
        let container = container_with(seconds(3), seconds(4));
        let pod = PodSpec { termination_grace_period_seconds: seconds(5), ..PodSpec::default() };
        let reason = match cells[2] {
            "liveness" => Some(StopReason::LivenessProbe),
            "startup" => Some(StopReason::StartupProbe),
            _ => None,
        };
        let grace = container_grace_seconds(&pod, &container, seconds(1), reason, seconds(0));
        assert_eq!(Some(grace), seconds(6), "{line}");
    }
}

/// The same statements as rules over the whole domain, where the first matching row decides. Upstream's recorded
/// vectors (family `kill_grace`) show that a deletion's grace period overrides a probe's, and that a probe's applies
/// only if the pod has one.
const RULES: &str = "
override | deletion | probe | pod | grace is
set      | *        | *     | *   | override
-        | set      | *     | *   | deletion
-        | -        | set   | set | probe
-        | -        | *     | set | pod
-        | -        | *     | -   | two
";

// spec: PROBE-04
#[test]
fn container_grace_matches_rules_for_all_inputs() {
    let amounts = [None, Some(0), Some(1), Some(2), Some(30), Some(3600)];
    let rules = rows(RULES);
    let word = |amount: Option<i64>| if amount.is_some() { "set" } else { "-" };
    let quadruples = amounts.map(|a| amounts.map(|b| amounts.map(|c| amounts.map(|d| (a, b, c, d)))));
    for (override_seconds, deletion, own, pod) in quadruples.as_flattened().as_flattened().as_flattened() {
        for reason in STOPS {
            // Set the value first on the liveness probe, then on the startup probe.
            for (liveness, startup) in [(*own, Some(77)), (Some(77), *own)] {
                let applies = match reason {
                    Some(StopReason::LivenessProbe) => liveness,
                    Some(StopReason::StartupProbe) => startup,
                    _ => None,
                };
                let words = [word(*override_seconds), word(*deletion), word(applies), word(*pod)];
                let (cells, line) = rules
                    .iter()
                    .find(|(cells, _)| cells.iter().zip(words).all(|(cell, word)| cell_matches(cell, word)))
                    .expect("a row for each case");
                let expected = match cells[4] {
                    "override" => *override_seconds,
                    "deletion" => *deletion,
                    "probe" => applies,
                    "pod" => *pod,
                    _ => Some(2),
                };
                let spec = PodSpec { termination_grace_period_seconds: *pod, ..PodSpec::default() };
                let container = container_with(liveness, startup);
                let grace = container_grace_seconds(&spec, &container, *deletion, reason, *override_seconds);
                assert_eq!(Some(grace), expected, "{line}: {reason:?} {liveness:?} {startup:?}");
            }
        }
    }
}

/// The stop reasons to test.
const STOPS: [Option<StopReason>; 9] = [
    None,
    Some(StopReason::LivenessProbe),
    Some(StopReason::StartupProbe),
    Some(StopReason::PostStartHook),
    Some(StopReason::Changed),
    Some(StopReason::Resize),
    Some(StopReason::RestartAllContainers),
    Some(StopReason::PodEnds),
    Some(StopReason::Unknown),
];

fn container_with(liveness: Option<i64>, startup: Option<i64>) -> ContainerSpec {
    let probe = |seconds| Probe {
        handler: Handler::Exec,
        initial_delay_seconds: 0,
        period_seconds: 10,
        timeout_seconds: 1,
        success_threshold: 1,
        failure_threshold: 3,
        termination_grace_period_seconds: seconds,
    };
    ContainerSpec {
        liveness_probe: Some(probe(liveness)),
        startup_probe: Some(probe(startup)),
        ..ContainerSpec::default()
    }
}

/// TERM-05: the grace period can only shrink, a pod gets at least one second ("Constants"), and the request overrides
/// the spec.
const POD: &str = "
in force | deletion | asked | spec | grace | shortened
-        | -        | -     | 30   | 30    | no
-        | 30       | -     | 60   | 30    | no
-        | 90       | -     | 60   | 90    | no
-        | 30       | 10    | 60   | 10    | no
-        | -        | -     | 0    | 1     | no
-        | 0        | -     | 30   | 1     | no
30       | 30       | -     | 60   | 30    | no
30       | 45       | -     | 60   | 30    | no
30       | 5        | -     | 60   | 5     | yes
30       | 30       | 5     | 60   | 5     | yes
30       | 5        | 45    | 60   | 5     | yes
30       | 0        | -     | 60   | 1     | yes
30       | 30       | 0     | 60   | 1     | yes
1        | 30       | 30    | 60   | 1     | no
";

// spec: TERM-05
#[test]
fn pod_grace_matches_table() {
    for (cells, line) in rows(POD) {
        let seconds = |cell: usize| cells[cell].parse::<i64>().ok();
        let grace = pod_grace(seconds(0), seconds(1), seconds(2), seconds(3));
        assert_eq!(Some(grace.seconds), seconds(4), "{line}");
        assert_eq!(grace.shortened, cells[5] == "yes", "{line}");
    }
}

// spec: TERM-05
#[test]
fn grace_in_effect_never_grows() {
    let some = [None, Some(0), Some(1), Some(2), Some(29), Some(30), Some(31), Some(3600)];
    let all = some.map(|deletion| some.map(|requested| some.map(|spec| (deletion, requested, spec))));
    for in_force in 1..=31 {
        for (deletion, requested, spec) in all.as_flattened().as_flattened() {
            // As upstream, a deletion with 0 counts as unset if there is another request (family effective_grace).
            if *deletion == Some(0) && requested.is_some() {
                continue;
            }
            let grace = pod_grace(Some(in_force), *deletion, *requested, *spec).seconds;
            assert!((1..=in_force).contains(&grace), "{in_force}, {deletion:?}, {requested:?}, {spec:?}: {grace}");
        }
    }
}

// spec: SIDE-04
#[test]
fn stop_timeout_is_at_least_two_seconds() {
    for left in -100..=100 {
        assert_eq!(stop_timeout_seconds(left), if left < 2 { 2 } else { left });
    }
}
