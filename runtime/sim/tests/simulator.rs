//! Tests of the simulator itself: it finds violations, minimizes them, and writes them in a form that can be replayed.

use std::fs;
use std::time::Duration;

use husk_core::spec::PodSpec;
use husk_core::{Action, Input, Instant, Node};
use husk_sim::counts::Counts;
use husk_sim::play::{End, play_out};
use husk_sim::random::{Case, case};
use husk_sim::report::Report;
use husk_sim::run::{check_case, run};
use husk_sim::scenario::What;
use husk_sim::shrink::shrink;
use husk_sim::{Scenario, Subject, Violation, Watch};

const DAY: Duration = Duration::from_secs(86_400);

/// A deliberately false invariant: nothing starts after an OOM kill.
#[derive(Default)]
struct FalseInvariant {
    out_of_memory: bool,
    broken: Option<Instant>,
}

impl Watch for FalseInvariant {
    fn input(&mut self, _now: Instant, input: &Input) {
        use husk_core::io::{Outcome, Trap};
        self.out_of_memory |= matches!(input, Input::Exited { outcome: Outcome::Trap(Trap::OutOfMemory), .. });
    }

    fn action(&mut self, now: Instant, action: &Action) {
        if self.out_of_memory && matches!(action, Action::Start { .. }) {
            self.broken.get_or_insert(now);
        }
    }

    fn settled(&mut self, _now: Instant, _node: &Node) {}
}

fn check_false_invariant(case: &Case) -> Result<(), Violation> {
    let mut watch = FalseInvariant::default();
    play_out(&case.subjects, &case.scenario, DAY, &mut watch)?;
    let broken = |at| Violation { rule: "nothing runs after it was out of memory", at, seen: String::new() };
    watch.broken.map_or(Ok(()), |at| Err(broken(at)))
}

#[test]
fn failing_case_is_minimized() {
    let (large, broken) =
        (0..).map(case).find_map(|case| Some((case.clone(), check_false_invariant(&case).err()?))).expect("one");
    let (small, _) = shrink(large.clone(), broken.clone(), check_false_invariant);
    assert_eq!(check_false_invariant(&small).map_err(|broken| broken.rule), Err(broken.rule));
    assert!(small.subjects.len() <= 2, "{:?}", small.subjects);
    let containers: usize = small.subjects.iter().map(|subject| subject.spec.all_containers().count()).sum();
    assert!(containers <= 2, "{:?}", small.subjects);
    let yaml = small.scenario.to_yaml();
    assert!(yaml.contains("OutOfMemory") && yaml.lines().count() < 25, "{yaml}");
}

#[test]
fn written_report_reproduces_violation() {
    let (seed, broken) = (0..).find_map(|seed| Some((seed, check_false_invariant(&case(seed)).err()?))).expect("one");
    let (small, broken) = shrink(case(seed), broken, check_false_invariant);
    let dir = tempfile::tempdir().expect("temp dir");
    let (pods, scenario) = Report { case: small, broken: broken.clone() }.write(dir.path()).expect("written");

    let subjects = read(&fs::read_to_string(pods).expect("a manifest"));
    let scenario = Scenario::read(&scenario, &subjects).expect("a scenario");
    let again = check_false_invariant(&Case { subjects, scenario }).expect_err("the violation is reproduced");
    assert_eq!((again.rule, again.at), (broken.rule, broken.at));
}

/// Parses a manifest as `husk simulate` does.
fn read(manifest: &str) -> Vec<Subject> {
    let checked = husk_api::check(manifest, "pods.yaml");
    assert!(checked.errors.is_empty(), "{:?}\n{manifest}", checked.errors);
    let pods = checked.documents.iter().map(|document| {
        let mut pod = husk_api::pod_of(&document.object).expect("a pod");
        pod.metadata.namespace = Some("default".into());
        husk_api::default_pod(&mut pod);
        (husk_api::core_meta(&pod), husk_api::core_spec(&pod))
    });
    Subject::from_pods(pods)
}

#[test]
fn every_random_pod_is_valid() {
    // Container hashes are not part of the manifest.
    let without_hashes = |mut spec: PodSpec| {
        for container in spec.init_containers.iter_mut().chain(&mut spec.containers) {
            container.hash = 0;
        }
        spec
    };
    for seed in 0..40 {
        let case = case(seed);
        for generated in case.subjects {
            // A file cannot contain two pods with the same name, so each pod gets its own.
            let read = read(&husk_sim::manifest::manifest(std::slice::from_ref(&generated)));
            assert_eq!(read.len(), 1);
            assert_eq!(without_hashes(read[0].spec.clone()), without_hashes(generated.spec), "seed {seed}");
        }
    }
}

#[test]
fn random_scenarios_round_trip() {
    for seed in 0..40 {
        let Case { subjects, scenario } = case(seed);
        assert_eq!(Scenario::parse(&scenario.to_yaml(), &subjects).expect("valid"), scenario, "seed {seed}");
    }
}

#[test]
fn same_seed_gives_same_run() {
    let played = |seed| {
        let mut counts = Counts::default();
        check_case(&case(seed), &mut counts).expect("no invariant is violated");
        (counts.steps, counts.facts, counts.to_string())
    };
    for seed in 1..20 {
        assert_eq!(played(seed), played(seed), "seed {seed}");
    }
}

// spec: PHASE-08, SIDE-04, TERM-08, STATE-04, TERM-07
#[test]
fn random_run_keeps_invariants_and_covers_rare_events() {
    let outcome = run(1_000_000, 300_000, 2, |_| {});
    assert_eq!(outcome.failed, None);
    let counts = outcome.counts;
    let rare = [
        "SandboxFailed",
        "ImageFailed",
        "StartFailed",
        "HookDone",
        "ResourcesUpdated",
        "ResourcesFailed",
        "Evict",
        "LimitExceeded",
        "Pressure",
        "Shutdown",
        "Restored",
        "CancelHook",
        "Kill",
        "Preempted",
        "Evicted",
        "BackOff",
        "Unhealthy",
        "ProbeWarning",
        "FailedPostStartHook",
        "FailedPreStopHook",
        "FailedScheduling",
        "OOMKilling",
        "DeadlineExceeded",
        "TaintManagerEviction",
        "ResizeDeferred",
        "ResizeInfeasible",
        "ResizeCompleted",
        "SandboxChanged",
    ];
    let missing: Vec<_> = rare.into_iter().filter(|name| counts.of(name) == 0).collect();
    assert!(missing.is_empty(), "{missing:?} never happened: {counts}");
}

#[test]
fn run_stops_at_limit_and_scenario_deletes_all() {
    let Case { subjects, scenario } = case(3);
    let end = play_out(&subjects, &scenario, Duration::from_secs(1), &mut Counts::default());
    assert_eq!(end, Ok(End::Cut(Instant::from_secs(1))));
    let last = scenario.facts.iter().map(|fact| fact.at).max();
    for subject in &subjects {
        let is_deletion = |what: &What| matches!(what, What::Delete { pod, .. } if *pod == subject.id);
        let deleted = scenario.facts.iter().any(|fact| Some(fact.at) == last && is_deletion(&fact.what));
        assert!(deleted, "{} is not deleted at the end", subject.id);
    }
}

/// Regression test: seeds that violated an invariant, each with the bug that it found.
#[test]
fn regression_seeds_keep_invariants() {
    let found = [
        (1358, "spurious wake-up for the resize of a stopping container"),
        (2555, "checker: a pod that finished before its deletion keeps its own deadline"),
        (3188, "spurious wake-up for a shutdown stage whose pods were already terminating"),
        (4325, "checker: an unscheduled pod is not evicted"),
        (4444, "an early poll lost the retry time of a failed resize"),
        (5929, "a shutdown stalled when the last pod of its stage was removed"),
        (15815, "checker: a shutdown does not terminate unscheduled pods"),
        (26761, "checker: a container that exits during the preStop hook of a restart is restarted"),
        (37046, "checker: a sidecar's grace period starts when it is stopped, regardless of other containers"),
        (51611, "checker: an init container that must rerun is not complete"),
        (173_295, "two containers triggered RestartAllContainers alternately without back-off"),
    ];
    for (seed, what) in found {
        assert_eq!(check_case(&case(seed), &mut Counts::default()), Ok(()), "{what}");
    }
}
