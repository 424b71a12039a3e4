//! Tests of the health decision, in virtual time.

use std::time::Duration;

use crate::{Baseline, Checks, Observation, PodHealth, Trial, Verdict};

const DEADLINE: u64 = 600;
const SETTLE: u64 = 30;

/// Returns a healthy board with two pods of a Deployment, one of the cluster, and one that is not Ready.
fn healthy() -> Observation {
    let pod = |name: &str| PodHealth { name: name.into(), is_ready: true, ..PodHealth::default() };
    let pods = vec![
        pod("a/Deployment/web"),
        pod("a/Deployment/web"),
        PodHealth { is_of_cluster: true, ..pod("a/remote") },
        PodHealth { is_ready: false, ..pod("a/crashing") },
    ];
    Observation { pods: Some(pods), checks: Checks { agent_ready: true, uplink: true, gateway: true, cluster: true } }
}

fn pods(observation: &mut Observation) -> &mut Vec<PodHealth> {
    observation.pods.as_mut().expect("pods")
}

/// Observes once per second, and returns the final verdict and its time. `change` alters the observation of a second.
fn outcome(before: &Observation, change: impl Fn(u64, &mut Observation)) -> (u64, Verdict) {
    let mut trial = Trial::new(Baseline::new(before), Duration::from_secs(DEADLINE), Duration::from_secs(SETTLE));
    let mut verdicts = (0..=DEADLINE + SETTLE).map(|second| {
        let mut observation = before.clone();
        change(second, &mut observation);
        (second, trial.evaluate(Duration::from_secs(second), &observation))
    });
    verdicts.find(|(_, verdict)| !matches!(verdict, Verdict::Wait(_))).expect("the trial ends")
}

#[test]
fn commit_needs_uninterrupted_health() {
    assert_eq!(outcome(&healthy(), |_, _| ()), (SETTLE, Verdict::Commit));
    assert_eq!(outcome(&healthy(), |second, now| now.checks.uplink = second != 20), (21 + SETTLE, Verdict::Commit));
    let late = outcome(&healthy(), |second, now| now.checks.gateway = second >= DEADLINE - 1);
    assert_eq!(late, (DEADLINE - 1 + SETTLE, Verdict::Commit));
}

#[test]
fn each_regression_rolls_back() {
    type Change = fn(u64, &mut Observation);
    let cases: [(Change, &str); 10] = [
        (|_, now| now.pods = None, "the agent does not respond"),
        (|_, now| now.checks.agent_ready = false, "the agent is not ready"),
        (|_, now| now.checks.uplink = false, "no interface has a link"),
        (|_, now| now.checks.gateway = false, "the gateway does not respond"),
        (|_, now| now.checks.cluster = false, "the cluster is unreachable"),
        (|_, now| pods(now)[1].is_ready = false, "pod a/Deployment/web is not Ready"),
        (|_, now| pods(now)[2].is_ready = false, "pod a/remote is not Ready"),
        (|_, now| pods(now)[2].failing_duties = Some("meter=timeout".into()), "a/remote fails a duty: meter=timeout"),
        (|_, now| pods(now).clear(), "pod a/Deployment/web is missing"),
        (|second, now| pods(now)[0].restarts = second / 10, "keeps restarting"),
    ];
    for (change, expected) in cases {
        let (second, verdict) = outcome(&healthy(), change);
        assert!(second >= DEADLINE, "{expected}");
        assert!(matches!(&verdict, Verdict::RollBack(reason) if reason.contains(expected)), "{verdict:?}");
    }
}

#[test]
fn earlier_failures_do_not_count() {
    let offline = Observation { checks: Checks::default(), ..healthy() };
    assert_eq!(outcome(&offline, |second, now| pods(now)[3].restarts = second), (SETTLE, Verdict::Commit));

    let mut dead_meter = healthy();
    pods(&mut dead_meter)[0].failing_duties = Some("meter=timeout".into());
    assert_eq!(outcome(&dead_meter, |_, _| ()), (SETTLE, Verdict::Commit));
}

#[test]
fn succeeded_pod_counts_as_ready() {
    let finish = |_, now: &mut Observation| {
        let pod = &mut pods(now)[0];
        (pod.is_ready, pod.has_succeeded) = (false, true);
    };
    assert_eq!(outcome(&healthy(), finish), (SETTLE, Verdict::Commit));
}

#[test]
fn only_connected_cluster_may_remove_pod() {
    let remove = |_, now: &mut Observation| pods(now).retain(|pod| !pod.is_of_cluster);
    assert_eq!(outcome(&healthy(), remove), (SETTLE, Verdict::Commit));
    let offline = Observation { checks: Checks::default(), ..healthy() };
    assert_eq!(outcome(&offline, remove), (DEADLINE, Verdict::RollBack("pod a/remote is missing".into())));
}
