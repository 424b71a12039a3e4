//! When a pod's sandbox is recreated, and which containers start in the new one.

use husk_core::actions::{PodActions, PodView, compute};
use husk_core::runtime::{Instance, InstanceState, RuntimeStatus, Sandbox};
use husk_core::spec::{PodSpec, RestartPolicy};

use super::{POLICIES, container};

fn actions(spec: &PodSpec, sandboxes: Vec<Sandbox>, instances: Vec<Instance>) -> PodActions {
    let runtime = RuntimeStatus { sandboxes, instances, ..RuntimeStatus::default() };
    compute(PodView { spec, deleting: false, restart_all: false, runtime: &runtime, actuated: None })
}

fn lost_sandbox(attempt: u32) -> Vec<Sandbox> {
    vec![Sandbox { ready: false, attempt, has_ip: true, host_network: false }]
}

/// `PodReadyToStartContainers`: a sandbox is usable if it is the newest and the only ready one, matches the pod's
/// `hostNetwork`, and has an address unless it uses the node's network. Otherwise it is replaced by one with the next
/// attempt number.
#[test]
fn unusable_sandbox_is_replaced() {
    const BOTH: [bool; 2] = [false, true];
    let spec = |host_network| PodSpec { host_network, containers: vec![container("a0", None)], ..PodSpec::default() };
    assert_eq!(actions(&spec(false), vec![], vec![]).attempt, 0);
    for (ready, has_ip) in BOTH.into_iter().flat_map(|ready| BOTH.map(|has_ip| (ready, has_ip))) {
        for (wanted, host_network) in BOTH.into_iter().flat_map(|wanted| BOTH.map(|has| (wanted, has))) {
            for older in [vec![], lost_sandbox(0), vec![Sandbox { ready: true, ..lost_sandbox(0)[0].clone() }]] {
                let alone = older.iter().all(|sandbox| !sandbox.ready);
                let newest = Sandbox { ready, attempt: 4, has_ip, host_network };
                let case = format!("{newest:?}, older {older:?}, hostNetwork: {wanted}");
                let actions = actions(&spec(wanted), [vec![newest], older].concat(), vec![]);
                let is_usable = ready && alone && wanted == host_network && (has_ip || wanted);
                assert_eq!((actions.create_sandbox, actions.kill_pod), (!is_usable, !is_usable), "{case}");
                assert_eq!(actions.attempt, if is_usable { 4 } else { 5 }, "{case}");
                assert_eq!(actions.containers_to_start, [0], "{case}");
            }
        }
    }
}

/// Pod Lifecycle: the containers of a lost sandbox restart according to their policy. Under Never none does, and under
/// `OnFailure` only those that had not succeeded. If none is left, no new sandbox is needed. Init containers come
/// first.
#[test]
fn containers_of_lost_sandbox_restart_by_policy() {
    let ended = |exit_code| (InstanceState::Exited, exit_code);
    for policy in POLICIES {
        for a0 in [None, Some(ended(0)), Some(ended(1)), Some((InstanceState::Running, 0))] {
            for (first, before) in [(true, vec![]), (false, lost_sandbox(0))] {
                let spec = |init| PodSpec {
                    restart_policy: policy,
                    init_containers: init,
                    containers: vec![container("a0", None)],
                    ..PodSpec::default()
                };
                let instance =
                    |(state, exit_code)| Instance { name: "a0".into(), state, exit_code, ..Instance::default() };
                let instances: Vec<Instance> = a0.into_iter().map(instance).collect();
                let case = format!("{policy:?}, {a0:?}, the first sandbox: {first}");
                let ran_and_stays_down = match policy {
                    RestartPolicy::Never => a0.is_some() && !first,
                    RestartPolicy::OnFailure => a0 == Some(ended(0)),
                    RestartPolicy::Always => false,
                };
                let plain = actions(&spec(vec![]), before.clone(), instances.clone());
                assert_eq!(plain.create_sandbox, !ran_and_stays_down, "{case}");
                assert!(plain.kill_pod, "{case}");
                assert_eq!(plain.containers_to_start.is_empty(), ran_and_stays_down, "{case}");
                let behind_init = actions(&spec(vec![container("i0", None)]), before, instances);
                assert_eq!(behind_init.create_sandbox, !ran_and_stays_down, "{case}");
                assert!(behind_init.containers_to_start.is_empty(), "{case}");
                assert_eq!(behind_init.init_containers_to_start.is_empty(), ran_and_stays_down, "{case}");
            }
        }
    }
}
