use husk_core::reasons;
use husk_core::runtime::{InstanceState, RuntimeStatus, Verdict};
use husk_core::spec::RestartPolicy::{Always, Never};
use husk_core::spec::{ExitCodeOperator, RestartAction, RestartRule};
use husk_core::status::{Condition, ConditionStatus, ContainerState, Phase};
use husk_core::status_manager::merge;
use husk_core::time::Instant;

use crate::status::world::{World, container, probe, sidecar};

const TRUE: ConditionStatus = ConditionStatus::True;
const FALSE: ConditionStatus = ConditionStatus::False;

impl World {
    /// Returns the status, reason and message of a condition.
    fn condition_state(&self, kind: &str) -> (ConditionStatus, &str, &str) {
        let condition = self.condition(kind);
        (condition.status, &condition.reason, &condition.message)
    }

    /// Returns the conditions that are True, in the order in which a pod reaches them.
    fn true_conditions(&self) -> Vec<&str> {
        let order = ["PodScheduled", "PodReadyToStartContainers", "Initialized", "ContainersReady", "Ready"];
        order.into_iter().filter(|kind| self.condition(kind).status == TRUE).collect()
    }
}

fn custom(kind: &'static str, status: ConditionStatus) -> Condition {
    Condition {
        kind: kind.into(),
        status,
        reason: "".into(),
        message: String::new(),
        last_transition_time: None,
        observed_generation: 0,
    }
}

// spec: COND-01
#[test]
fn conditions_become_true_in_documented_order() {
    let mut world = World::new(Always, &[container("i")], &["a"]);
    world.spec.containers[0].readiness_probe = probe();
    world.meta.generation = 3;
    let sandbox = std::mem::take(&mut world.runtime.sandboxes);

    world.sync();
    assert_eq!(world.true_conditions(), ["PodScheduled"]);
    world.runtime.sandboxes = sandbox;
    world.sync();
    assert_eq!(world.true_conditions(), ["PodScheduled", "PodReadyToStartContainers"]);
    world.run("i");
    world.exit("i", 0, reasons::COMPLETED);
    world.sync();
    assert_eq!(world.true_conditions(), ["PodScheduled", "PodReadyToStartContainers", "Initialized"]);
    world.run("a");
    world.sync();
    assert_eq!(world.true_conditions(), ["PodScheduled", "PodReadyToStartContainers", "Initialized"]);
    world.runtime.instances[0].verdicts.readiness = Some(Verdict::Success);
    world.sync();
    assert_eq!(
        world.true_conditions(),
        ["PodScheduled", "PodReadyToStartContainers", "Initialized", "ContainersReady", "Ready"]
    );
    assert!(world.status.conditions.iter().all(|c| c.observed_generation == 3));
    assert!(world.status.conditions.iter().all(|c| c.last_transition_time.is_some()));
}

// spec: COND-02
#[test]
fn transition_time_changes_only_with_status() {
    let mut world = World::new(Always, &[], &["a"]);
    world.spec.containers[0].readiness_probe = probe();
    world.now = Instant::from_secs(1);
    world.run("a");
    world.sync();
    let time = |world: &World| world.condition("Ready").last_transition_time;
    assert_eq!(time(&world), Some(Instant::from_secs(1)));

    // The reason changes, but the status does not.
    world.now = Instant::from_secs(2);
    world.spec.readiness_gates = vec!["example.com/g".into()];
    world.spec.containers[0].readiness_probe = None;
    world.sync();
    assert_eq!(world.condition("Ready").reason, reasons::READINESS_GATES_NOT_READY);
    assert_eq!(time(&world), Some(Instant::from_secs(1)));

    world.now = Instant::from_secs(3);
    world.spec.readiness_gates.clear();
    world.sync();
    assert_eq!(time(&world), Some(Instant::from_secs(3)));
    world.now = Instant::from_secs(4);
    world.sync();
    assert_eq!(time(&world), Some(Instant::from_secs(3)));
}

// spec: COND-03
#[test]
fn reasons_and_messages_match_upstream() {
    let mut world = World::new(Never, &[container("i"), sidecar("s")], &["a", "b"]);
    world.sync();
    let not_initialized = "containers with incomplete status: [i s]";
    assert_eq!(world.condition_state("Initialized"), (FALSE, "ContainersNotInitialized", not_initialized));
    let unready = "containers with unready status: [s a b]";
    assert_eq!(world.condition_state("ContainersReady"), (FALSE, "ContainersNotReady", unready));
    assert_eq!(world.condition_state("Ready"), (FALSE, "ContainersNotReady", unready));

    world.run("i");
    world.exit("i", 0, reasons::COMPLETED);
    ["s", "a", "b"].into_iter().for_each(|name| world.run(name));
    world.sync();
    assert_eq!(world.condition_state("Ready"), (TRUE, "", ""));

    for (code, phase, reason) in [(0, Phase::Succeeded, "PodCompleted"), (1, Phase::Failed, "PodFailed")] {
        let mut world = World { terminal: true, ..world.clone() };
        ["s", "a", "b"].into_iter().for_each(|name| world.exit(name, code, reasons::ERROR));
        assert_eq!(world.sync().phase, phase);
        assert_eq!(world.condition_state("ContainersReady"), (FALSE, reason, ""));
        assert_eq!(world.condition_state("Ready"), (FALSE, reason, ""));
    }
}

// spec: COND-04
#[test]
fn readiness_gates_keep_ready_false() {
    let mut world = World::new(Always, &[], &["a"]);
    world.spec.readiness_gates = vec!["example.com/g".into(), "example.com/h".into()];
    world.run("a");
    world.status.conditions.push(custom("example.com/h", FALSE));
    world.sync();
    assert_eq!(world.condition_state("ContainersReady"), (TRUE, "", ""));
    let message = "corresponding condition of pod readiness gate \"example.com/g\" does not exist., \
                   the status of pod readiness gate \"example.com/h\" is not \"True\", but False";
    assert_eq!(world.condition_state("Ready"), (FALSE, "ReadinessGatesNotReady", message));

    world.status.conditions.retain(|c| c.kind != "example.com/h");
    world.status.conditions.extend([custom("example.com/g", TRUE), custom("example.com/h", TRUE)]);
    world.sync();
    assert_eq!(world.condition_state("Ready"), (TRUE, "", ""));
    assert_eq!(world.condition_state("example.com/g").0, TRUE, "others' conditions stay");
}

// spec: COND-08
#[test]
fn initialized_depends_only_on_init_containers() {
    let mut plain = World::new(Always, &[], &["a"]);
    plain.runtime = RuntimeStatus::default();
    plain.sync();
    assert_eq!(plain.condition_state("Initialized"), (TRUE, "", ""));
    assert_eq!(plain.condition_state("PodReadyToStartContainers").0, FALSE);

    let mut world = World::new(Always, &[container("i"), container("j")], &["a"]);
    world.sync();
    assert_eq!(world.condition_state("Initialized").0, FALSE);
    world.run("i");
    world.exit("i", 0, reasons::COMPLETED);
    world.sync();
    assert_eq!(world.condition_state("Initialized").2, "containers with incomplete status: [j]");
    world.run("j");
    world.exit("j", 0, reasons::COMPLETED);
    world.sync();
    assert_eq!(world.condition_state("Initialized"), (TRUE, "", ""));
}

#[test]
fn pod_is_pending_and_apps_wait_during_init() {
    let mut world = World::new(Always, &[container("i"), container("j")], &["a"]);
    world.run("i");
    world.exit("i", 0, reasons::COMPLETED);
    world.run("j");
    world.sync();
    assert_eq!(world.status.phase, Phase::Pending);
    assert_eq!(
        world.condition_state("Initialized"),
        (FALSE, "ContainersNotInitialized", "containers with incomplete status: [j]")
    );
    assert_eq!(world.waiting_reason("a"), "PodInitializing");
}

#[test]
fn terminal_phase_and_reason_wait_for_containers() {
    let mut world = World::new(Never, &[], &["a"]);
    world.run("a");
    let running = world.sync().clone();
    let mut failed = running.clone();
    failed.phase = Phase::Failed;
    failed.reason = "Evicted".into();
    failed.conditions.push(custom(reasons::DISRUPTION_TARGET, TRUE));

    let held_back = merge(&running, failed.clone(), true, world.now);
    assert_eq!((held_back.phase, &*held_back.reason), (Phase::Running, ""));
    assert!(held_back.conditions.iter().all(|c| c.kind != reasons::DISRUPTION_TARGET));

    world.status = merge(&running, failed, false, world.now);
    assert_eq!((world.status.phase, &*world.status.reason), (Phase::Failed, "Evicted"));
    assert_eq!(world.condition_state("DisruptionTarget").0, TRUE);
    assert_eq!(world.condition_state("Ready"), (FALSE, "PodFailed", ""));
}

#[test]
fn restarting_condition_ignores_ephemeral_containers() {
    let mut world = World::new(Always, &[], &["a"]);
    world.spec.containers[0].restart_policy = Some(Never);
    world.spec.containers[0].restart_policy_rules = vec![RestartRule {
        action: RestartAction::RestartAllContainers,
        operator: ExitCodeOperator::In,
        values: vec![42],
    }];
    world.spec.ephemeral_containers = vec![container("e")];
    world.run("e");
    world.run("a");
    world.sync();
    assert_eq!(world.condition_state("AllContainersRestarting"), (FALSE, "", ""));
    world.exit("a", 42, reasons::ERROR);
    world.sync();
    let message = "container exited with restart policy rule";
    assert_eq!(world.condition_state("AllContainersRestarting"), (TRUE, "RestartAllContainersStarted", message));

    world.runtime.instances.retain(|i| i.name == "e");
    world.sync();
    assert_eq!(world.condition_state("AllContainersRestarting"), (FALSE, "", ""));
    assert_eq!(world.waiting_reason("a"), "RestartingAllContainers");
    assert_eq!(world.container("a").restart_count, 1);
    // A second sync does not count the restart again.
    world.sync();
    assert_eq!(world.container("a").restart_count, 1);
}

#[test]
fn lost_containers_are_included_in_restart_all() {
    let mut world = World::new(Always, &[], &["a", "b", "c"]);
    world.spec.containers[0].restart_policy = Some(Never);
    world.spec.containers[0].restart_policy_rules = vec![RestartRule {
        action: RestartAction::RestartAllContainers,
        operator: ExitCodeOperator::In,
        values: vec![42],
    }];
    for name in ["a", "b", "c"] {
        world.run(name);
    }
    world.sync();
    world.exit("a", 42, reasons::ERROR);
    world.runtime.instances.retain(|instance| instance.name != "b");
    let lost = world.runtime.instances.iter_mut().find(|instance| instance.name == "c").expect("it runs");
    lost.state = InstanceState::Unknown;
    world.sync();
    assert_eq!(world.waiting_reason("b"), "RestartingAllContainers");
    let ContainerState::Terminated(end) = &world.container("c").state else { panic!("it was lost") };
    assert_eq!(&*end.reason, "RestartingAllContainers");
}
