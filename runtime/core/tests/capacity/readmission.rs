//! Restarts of a cluster's evicted pods.

use husk_core::eviction::Pressure;
use husk_core::record::Interruption;
use husk_core::spec::PodSpec;
use husk_core::spec::RestartPolicy::{Always, Never, OnFailure};
use husk_core::status::Phase;
use husk_core::{Input, readmit_evicted};

use crate::capacity::eviction::{pressure_ended, report_pressure};
use crate::capacity::support::{pod_requesting, world_with};
use crate::world::{World, container, exits, pod, sidecar};

fn running(spec: PodSpec) -> World {
    let mut world = world_with(&[("cpu", "1")]);
    world.without_replica();
    world.script("init", exits(1, 0));
    world.node.set_bound(&"u1".into(), true);
    world.apply("p", "u1", spec);
    world.run_for(5.0);
    world
}

fn exceed_limit(world: &mut World) {
    world.input(Input::LimitExceeded { pod: "u1".into(), message: "too much".into() });
    world.run_for(3.0);
    assert_eq!(world.status_of("u1").reason, "Evicted");
}

/// Acts as the driver until the app container runs again. Returns the seconds that this took, up to ten minutes.
fn downtime(world: &mut World) -> Option<u32> {
    (0..600).find(|_| {
        readmit_evicted(&mut world.node, world.now, &"u1".into());
        // An input for an unknown pod only makes the world perform the pending actions.
        world.input(Input::TryAgain { pod: "unknown".into() });
        world.run_for(1.0);
        world.is_running("a0")
    })
}

#[test]
fn back_off_grows_across_reboots() {
    let mut world = running(pod(Always, vec![container("init"), sidecar("side")], vec![container("a0")]));
    let mut downtimes = Vec::new();
    for _ in 0..7 {
        exceed_limit(&mut world);
        world.interrupt(Interruption::Reboot, 0.0);
        world.node.set_bound(&"u1".into(), true);
        downtimes.push(downtime(&mut world).expect("a restart"));
    }

    assert!(downtimes.is_sorted() && downtimes[0] < 10 && downtimes[6] > 290, "{downtimes:?}");
    assert_eq!((world.starts("init").len(), world.starts("side").len()), (8, 8));
    assert_eq!((world.phase(), world.container("a0").restart_count), (Phase::Running, 7));
}

#[test]
fn restart_awaits_the_end_of_pressure() {
    for pressure in [Pressure::Memory, Pressure::Disk, Pressure::Inodes] {
        let mut world = running(pod_requesting(&[("cpu", "1")]));
        report_pressure(&mut world, pressure, &[("u1", "60Mi")], 0);
        world.run_for(3.0);
        assert_eq!(downtime(&mut world), None);

        world.input(pressure_ended(pressure));
        assert!(downtime(&mut world).is_some());
        assert_eq!((world.phase(), &*world.status().reason), (Phase::Running, ""));
        assert_eq!(world.condition_of("u1", "DisruptionTarget"), None);
    }
}

#[test]
fn restart_awaits_resources() {
    let mut world = running(pod_requesting(&[("cpu", "1")]));
    exceed_limit(&mut world);
    world.apply("local", "u2", pod_requesting(&[("cpu", "1")]));
    assert_eq!(downtime(&mut world), None);

    world.input(Input::DeleteRequested { pod: "u2".into(), grace_seconds: Some(1) });
    assert!(downtime(&mut world).is_some());
}

#[test]
fn other_policies_stay_failed() {
    for policy in [Never, OnFailure] {
        let mut world = running(pod(policy, vec![], vec![container("a0")]));
        exceed_limit(&mut world);
        assert_eq!((downtime(&mut world), world.phase()), (None, Phase::Failed));
    }
}
