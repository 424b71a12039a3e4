//! The pod specs ("shapes") that the power-loss simulation creates, and the behaviour of their simulated containers
//! ("guests").

use std::time::Duration;

use husk_core::spec::{
    ContainerSpec, ExitCodeOperator, Handler, PodMeta, PodSpec, RestartAction, RestartPolicy, RestartRule,
};

use super::secs;

/// Number of shapes.
pub(crate) const COUNT: usize = 6;

/// The shape that has a `RestartAllContainers` rule.
pub(crate) const RESTARTS_ALL: usize = 4;

/// Behaviour of a guest.
pub(crate) struct Guest {
    /// Time after which the guest exits by itself.
    pub(crate) run_time: Option<Duration>,
    pub(crate) code: i32,
    /// Time to exit after a signal, or `None` if the guest has to be killed.
    pub(crate) stops_in: Option<Duration>,
}

pub(crate) fn guest(container: &str, attempt: u32) -> Guest {
    let ends = |seconds, code| Guest { run_time: Some(secs(seconds)), code, stops_in: Some(secs(1)) };
    match container {
        "setup" => ends(3, 0),
        // Succeeds on every third attempt.
        "flaky-setup" => ends(2, i32::from(!attempt.is_multiple_of(3))),
        "crasher" => ends(17, 1),
        "job" => ends(40, 0),
        "trigger" => ends(25, 42),
        "deaf" => Guest { run_time: None, code: 0, stops_in: None },
        _ => Guest { run_time: None, code: 0, stops_in: Some(secs(5)) },
    }
}

pub(crate) fn pod(name: &str, uid: &str, shape: usize) -> (PodMeta, PodSpec) {
    let meta = PodMeta {
        namespace: "default".into(),
        name: name.into(),
        uid: uid.into(),
        generation: 1,
        ..PodMeta::default()
    };
    let (restart_policy, init, apps): (_, &[&str], &[&str]) = match shape {
        0 => (RestartPolicy::Always, &["setup"], &["crasher"]),
        1 => (RestartPolicy::Always, &["setup", "sidecar", "flaky-setup"], &["server", "deaf"]),
        2 => (RestartPolicy::OnFailure, &["sidecar"], &["job"]),
        3 => (RestartPolicy::Never, &["setup"], &["job", "crasher"]),
        RESTARTS_ALL => (RestartPolicy::Always, &["setup"], &["trigger", "server"]),
        _ => (RestartPolicy::Always, &[], &["hooked"]),
    };
    let spec = PodSpec {
        restart_policy,
        init_containers: init.iter().map(|name| container(name)).collect(),
        containers: apps.iter().map(|name| container(name)).collect(),
        termination_grace_period_seconds: Some(30),
        ..PodSpec::default()
    };
    (meta, spec)
}

fn container(name: &str) -> ContainerSpec {
    let rule =
        RestartRule { action: RestartAction::RestartAllContainers, operator: ExitCodeOperator::In, values: vec![42] };
    let base = ContainerSpec { name: name.into(), image: "app:1".into(), hash: 1, ..ContainerSpec::default() };
    match name {
        "sidecar" => ContainerSpec { restart_policy: Some(RestartPolicy::Always), ..base },
        "trigger" => {
            ContainerSpec { restart_policy: Some(RestartPolicy::Never), restart_policy_rules: vec![rule], ..base }
        }
        "hooked" => ContainerSpec { post_start: Some(Handler::HttpGet), pre_stop: Some(Handler::HttpGet), ..base },
        _ => base,
    }
}
