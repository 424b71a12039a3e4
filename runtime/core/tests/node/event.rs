use husk_core::Input;
use husk_core::event::{Event, EventKind};
use husk_core::io::{InstanceRef, ProbeOutcome};
use husk_core::spec::RestartPolicy::{Always, Never};
use husk_core::spec::{ContainerSpec, Handler, ProbeKind, PullPolicy};
use husk_core::time::Instant;

use crate::world::{Life, Script, World, container, exits, pod, probe, secs};

fn recorded_events(world: &World) -> Vec<(EventKind, &str, &str, &str)> {
    world.events.iter().map(|e| (e.kind, &*e.reason, e.message.as_str(), e.field_path.as_str())).collect()
}

const A0: &str = "spec.containers{a0}";

// spec: NODE-02
#[test]
fn normal_lifecycle_events() {
    use EventKind::Normal;
    let spec = pod(Always, vec![container("i0")], vec![container("a0")]);
    let mut world = World::with(spec, &[("i0", exits(2, 0))]);
    world.run_until(10.0);
    world.delete(None);
    world.run_until(20.0);
    let present = "Container image \"i\" already present on machine and can be accessed by the pod";
    let i0 = "spec.initContainers{i0}";
    assert_eq!(
        recorded_events(&world),
        [
            (Normal, "Scheduled", "Successfully assigned d/p to husk", ""),
            (Normal, "Pulled", present, i0),
            (Normal, "Created", "Container created", i0),
            (Normal, "Started", "Container started", i0),
            (Normal, "Completed", "Container i0 completed", i0),
            (Normal, "Pulled", present, A0),
            (Normal, "Created", "Container created", A0),
            (Normal, "Started", "Container started", A0),
            (Normal, "Killing", "Stopping container a0", A0),
        ]
    );
    assert!(world.events.iter().all(|e| e.pod == world.uid));
}

// spec: NODE-02
#[test]
fn image_pull_events() {
    let script = Script { image_present: false, pull_delay: secs(3), ..Script::default() };
    let pulled = "Successfully pulled image \"i\" in 3s (3s including waiting). Image size: 4096 bytes.";
    for policy in [PullPolicy::IfNotPresent, PullPolicy::Always] {
        let a0 = ContainerSpec { image_pull_policy: policy, ..container("a0") };
        let mut world = World::with(pod(Always, vec![], vec![a0]), &[("a0", script.clone())]);
        world.run_until(1.0);
        let early = world.events("Pulling").len();
        // With `IfNotPresent`, the need to pull is unknown until the driver responds.
        assert_eq!(early, usize::from(policy == PullPolicy::Always));
        world.run_until(5.0);
        assert_eq!(
            recorded_events(&world)[1..3],
            [(EventKind::Normal, "Pulling", "Pulling image \"i\"", A0), (EventKind::Normal, "Pulled", pulled, A0),]
        );
    }
}

// spec: NODE-02
#[test]
fn pull_events_separate_download_from_waiting() {
    for (policy, immediate_events) in [(PullPolicy::IfNotPresent, 0), (PullPolicy::Always, 1)] {
        let script = Script { image_present: false, pull_delay: secs(9), ..Script::default() };
        let a0 = ContainerSpec { image_pull_policy: policy, ..container("a0") };
        let mut world = World::with(pod(Always, vec![], vec![a0]), &[("a0", script)]);
        let instance = InstanceRef { pod: world.uid.clone(), container: "a0".into(), attempt: 0 };
        world.run_until(4.0);
        assert_eq!(world.events("Pulling").len(), immediate_events);
        assert!(world.node.awaits_image(&instance));
        // The pull was queued behind others. A repeated report changes nothing.
        world.input(Input::ImagePulling { instance: instance.clone() });
        world.run_until(6.0);
        world.input(Input::ImagePulling { instance: instance.clone() });
        assert_eq!(world.events("Pulling").len(), 1);
        let message = "nobody answers".to_owned();
        world.input(Input::Remark { instance: instance.clone(), reason: "Failed".into(), message });
        world.run_until(10.0);
        assert!(!world.node.awaits_image(&instance));
        let pulled = "Successfully pulled image \"i\" in 5s (9s including waiting). Image size: 4096 bytes.";
        assert_eq!(
            recorded_events(&world)[1..4],
            [
                (EventKind::Normal, "Pulling", "Pulling image \"i\"", A0),
                (EventKind::Warning, "Failed", "nobody answers", A0),
                (EventKind::Normal, "Pulled", pulled, A0)
            ]
        );
    }
}

// spec: NODE-02
#[test]
fn image_failure_events() {
    let script = Script { image_failures: 1, ..Script::default() };
    let mut world = World::with(pod(Always, vec![], vec![container("a0")]), &[("a0", script)]);
    world.run_until(5.0);
    assert_eq!(
        recorded_events(&world)[1..],
        [
            (EventKind::Normal, "Pulling", "Pulling image \"i\"", A0),
            (EventKind::Warning, "Failed", "Failed to pull image \"i\": not there", A0),
            (EventKind::Warning, "Failed", "Error: ErrImagePull", A0),
            (EventKind::Normal, "BackOff", "Back-off pulling image \"i\"", A0),
            (EventKind::Warning, "Failed", "Error: ImagePullBackOff", A0),
        ]
    );
    assert_eq!(world.events[4].first_seen, Instant::from_secs(1001));

    let never = Script { image_failures: 1, image_reason: "ErrImageNeverPull", ..Script::default() };
    let a0 = ContainerSpec { image_pull_policy: PullPolicy::Never, ..container("a0") };
    let mut world = World::with(pod(Always, vec![], vec![a0]), &[("a0", never)]);
    world.run_until(5.0);
    let message = "Container image \"i\" is not present with pull policy of Never";
    assert_eq!(
        recorded_events(&world)[1..],
        [
            (EventKind::Warning, "ErrImageNeverPull", message, A0),
            (EventKind::Warning, "Failed", "Error: ErrImageNeverPull", A0),
        ]
    );

    for (reason, message) in [
        ("InvalidImageName", "Failed to apply default image tag \"i\": not there"),
        ("ImageInspectError", "Failed to inspect image \"i\": not there"),
    ] {
        let fails = Script { image_failures: 1, image_reason: reason, ..Script::default() };
        let mut world = World::with(pod(Always, vec![], vec![container("a0")]), &[("a0", fails)]);
        world.run_until(5.0);
        let error = format!("Error: {reason}");
        assert_eq!(
            recorded_events(&world)[1..],
            [(EventKind::Warning, "InspectFailed", message, A0), (EventKind::Warning, "Failed", &*error, A0),]
        );
    }
}

// spec: NODE-02
#[test]
fn sandbox_and_container_creation_failure_events() {
    let fails = Life::StartFails("CreateContainerConfigError", "secret \"s\" not found");
    let script = Script { instance_runs: vec![fails, Life::Forever], ..Script::default() };
    let mut world = World::empty(Default::default(), &[("a0", script)]);
    world.sandbox_failures = 2;
    world.apply("p", "u1", pod(Always, vec![], vec![container("a0")]));
    world.run_until(60.0);
    let warnings: Vec<_> = world.events.iter().filter(|e| e.kind == EventKind::Warning).collect();
    let recorded: Vec<_> = warnings.iter().map(|e| (&*e.reason, &*e.message, &*e.field_path, e.count)).collect();
    assert_eq!(
        recorded,
        [
            ("FailedCreatePodSandBox", "no address is left", "", 1),
            ("FailedCreatePodSandBox", "no address is left", "", 2),
            ("Failed", "Error: secret \"s\" not found", A0, 1),
        ]
    );
    assert_eq!(world.starts("a0"), [20.0, 30.0]);
}

// spec: NODE-02
#[test]
fn probe_warning_event() {
    let a0 = ContainerSpec { readiness_probe: Some(probe(Handler::HttpGet)), ..container("a0") };
    let probes = vec![(ProbeKind::Readiness, secs(0), secs(15), ProbeOutcome::Warning)];
    let mut world = World::with(pod(Always, vec![], vec![a0]), &[("a0", Script { probes, ..Script::default() })]);
    world.run_until(30.0);
    assert_eq!(world.events("ProbeWarning"), ["Readiness probe warning: as scripted"; 2]);
    assert!(world.container("a0").ready);
}

// spec: NODE-02
#[test]
fn identical_events_form_a_series() {
    let mut world = World::with(pod(Always, vec![], vec![container("a0")]), &[("a0", exits(1, 1))]);
    world.run_until(80.0);
    let started: Vec<_> = world.events.iter().filter(|e| e.reason == "Started").collect();
    let counts: Vec<_> = started.iter().map(|e| e.count).collect();
    assert_eq!(counts, [1, 2, 3, 4, 5]);
    let last = started[4];
    assert_eq!((last.first_seen, last.last_seen), (Instant::from_secs(1000), Instant::from_secs(1074)));
    // Events of different containers form separate series.
    let mut world = World::with(pod(Never, vec![], vec![container("a0"), container("a1")]), &[]);
    world.run_until(1.0);
    assert!(world.events.iter().all(|e: &Event| e.count == 1));
}

// spec: NODE-02
#[test]
fn number_of_event_series_is_limited() {
    // A sequence of failures with distinct messages, then the first one again.
    let counts = |different: usize| {
        let message = |n: usize| -> &'static str { Box::leak(format!("failure {n}").into_boxed_str()) };
        let mut lives: Vec<_> = (0..different).map(|n| Life::StartFails("CreateContainerError", message(n))).collect();
        lives.extend([Life::StartFails("CreateContainerError", "failure 0"), Life::Forever]);
        let script = Script { instance_runs: lives, ..Script::default() };
        let mut world = World::with(pod(Always, vec![], vec![container("a0")]), &[("a0", script)]);
        world.run_until(10_000.0);
        assert!(world.is_running("a0"));
        let first = world.events.iter().filter(|e| e.message == "Error: failure 0");
        first.map(|e| e.count).collect::<Vec<_>>()
    };
    assert_eq!(counts(10), [1, 2]);
    assert_eq!(counts(100), [1, 1], "the first series was dropped");
}
