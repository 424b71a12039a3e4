//! The exits of a run's containers, and the way in which each container is meant to end.

use husk_api::k8s::{Container, Pod};
use husk_core::io::Outcome;
use husk_core::runtime::StopReason;
use husk_core::signal;
use husk_engine::Consumption;
use husk_node::Exit;

/// Exit codes with which a shell reports SIGINT and SIGTERM.
const SIGNAL_CODES: [i32; 2] = [130, 143];

/// The exit of one container.
#[derive(Clone, Debug)]
pub(crate) struct Ended {
    pub(super) container: String,
    /// The `containerID`.
    pub(super) id: String,
    pub(super) outcome: Outcome,
    pub(super) message: String,
    /// `None` if the container has exited by itself.
    pub(super) stopped_for: Option<StopReason>,
    /// Whether a memory limit has rejected an allocation, which may have been that of a probe, a hook or a request.
    pub(super) has_reached_limit: bool,
    pub(super) consumption: Consumption,
}

impl From<&Exit> for Ended {
    fn from(exit: &Exit) -> Self {
        Self {
            container: exit.instance.container.to_string(),
            id: exit.container.id().to_owned(),
            outcome: exit.outcome,
            message: exit.message.clone(),
            stopped_for: exit.stopped_for,
            has_reached_limit: exit.container.has_reached_memory_limit(),
            consumption: Consumption::from_container(&exit.container),
        }
    }
}

impl Ended {
    /// Returns whether the container has exited with 0 by itself.
    pub(super) fn has_completed(&self) -> bool {
        self.stopped_for.is_none() && self.outcome == Outcome::Code(0)
    }

    /// Returns whether the container has ended with its pod, without an error and without a kill.
    pub(super) fn has_stopped_gracefully(&self) -> bool {
        let is_graceful = match self.outcome {
            Outcome::Code(code) => code == 0 || SIGNAL_CODES.contains(&code),
            Outcome::Signal(number) => number != signal::KILL,
            Outcome::Trap(_) => false,
        };
        is_graceful && self.stopped_for == Some(StopReason::PodEnds)
    }
}

/// Whether a pod belongs to a Job.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Owner {
    Job,
    Other,
}

/// The way in which a container is meant to end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Lifetime {
    /// It runs until it is stopped.
    Service,
    /// It runs to completion.
    Task,
    /// Its manifest allows both.
    Either,
}

/// The list of a pod's spec that has a container.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum List {
    Init,
    App,
}

/// Returns the containers of a pod in the order of its spec.
pub(super) fn lifetimes(pod: &Pod, owner: Owner) -> Vec<(List, &Container, Lifetime)> {
    let Some(spec) = &pod.spec else { return Vec::new() };

    let init = spec.init_containers.iter().flatten().map(|container| {
        let is_sidecar = container.restart_policy.as_deref() == Some("Always");
        (List::Init, container, if is_sidecar { Lifetime::Service } else { Lifetime::Task })
    });
    let app = spec.containers.iter().map(|container| {
        let lifetime = match container.restart_policy.as_deref().or(spec.restart_policy.as_deref()) {
            _ if owner == Owner::Job => Lifetime::Task,
            None | Some("Always") => Lifetime::Service,
            Some(_) => Lifetime::Either,
        };
        (List::App, container, lifetime)
    });
    init.chain(app).collect()
}

/// Builders for the tests of this module's users.
#[cfg(test)]
pub(super) mod fixtures {
    use husk_engine::Fuel;
    use serde_json::{Value, json};

    use super::*;

    pub(in crate::run) fn pod(spec: Value) -> Pod {
        husk_api::pod_from_json(&json!({"metadata": {"name": "station"}, "spec": spec})).expect("a pod")
    }

    pub(in crate::run) fn ended(container: &str, outcome: Outcome, stopped_for: Option<StopReason>) -> Ended {
        Ended {
            container: container.into(),
            id: container.into(),
            outcome,
            message: String::new(),
            stopped_for,
            has_reached_limit: false,
            consumption: Consumption { peak_memory: 1 << 20, fuel: Some(Fuel { total: 90_000, per_instance: 82_000 }) },
        }
    }
}
