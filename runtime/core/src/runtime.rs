//! The runtime state of a pod: its sandboxes and container instances, on which all decisions are based.

use alloc::string::String;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use crate::lookup::{self, ByName, Named};
use crate::status::CowStr;
use crate::time::Instant;

/// The sandboxes and instances of a pod, as the runtime reports them.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct RuntimeStatus {
    /// `podIPs` of the newest ready sandbox.
    pub ips: Vec<String>,
    /// Sandboxes, newest first.
    pub sandboxes: Vec<Sandbox>,
    /// Container instances of all sandboxes. The instances of each container are ordered newest first.
    pub instances: Vec<Instance>,
}

/// A pod's shared context: its address, volumes and peripherals.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sandbox {
    /// Whether the sandbox is ready for containers.
    pub ready: bool,
    /// Zero for the first sandbox, incremented for each later one.
    pub attempt: u32,
    /// Whether the sandbox has an IP address.
    pub has_ip: bool,
    /// Whether the sandbox uses the node's network. Must match the pod's `hostNetwork`.
    pub host_network: bool,
}

/// One instance of a container.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Instance {
    /// Name of the container.
    pub name: String,
    /// Unique id of the instance (`containerID`).
    pub id: String,
    /// State of the instance.
    pub state: InstanceState,
    /// Whether the container's definition has changed since the instance was started.
    pub changed: bool,
    /// Restarts of the container before this instance.
    pub restart_count: u32,
    /// When it was created.
    pub created_at: Option<Instant>,
    /// When it started running.
    pub started_at: Option<Instant>,
    /// When it exited.
    pub finished_at: Option<Instant>,
    /// Exit code, if exited.
    pub exit_code: i32,
    /// The terminating signal, or 0 if there was none.
    pub signal: i32,
    /// Termination reason, if exited.
    pub reason: CowStr,
    /// Termination message.
    pub message: String,
    /// `imageID`.
    pub image_id: String,
    /// Why the node stopped it, if it did.
    pub stopped_for: Option<StopReason>,
    /// The last published probe results.
    pub verdicts: Verdicts,
}

/// The last published probe results of an instance. Each is `None` until the probe publishes one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Verdicts {
    /// Result of the liveness probe.
    pub liveness: Option<Verdict>,
    /// Result of the readiness probe.
    pub readiness: Option<Verdict>,
    /// Result of the startup probe.
    pub startup: Option<Verdict>,
}

/// A published probe result, after thresholds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Verdict {
    /// The probe is passing.
    Success,
    /// The probe is failing.
    Failure,
    /// Not known yet.
    Unknown,
}

/// State of an instance.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum InstanceState {
    /// Created but not started.
    #[default]
    Created,
    /// Running.
    Running,
    /// Exited.
    Exited,
    /// The runtime cannot determine the state.
    Unknown,
}

/// Why the node stops an instance.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum StopReason {
    /// Its liveness probe failed.
    LivenessProbe,
    /// Its startup probe failed.
    StartupProbe,
    /// Its postStart hook failed.
    PostStartHook,
    /// Its definition changed.
    Changed,
    /// A resize needs a restart.
    Resize,
    /// Every container of the pod restarts in place.
    RestartAllContainers,
    /// The pod is terminating.
    PodEnds,
    /// The runtime lost track of it.
    Unknown,
    /// The agent or the node stopped, gracefully or not, and the pod resumes at the next start (TERM-10, TERM-11).
    Interrupted,
}

impl RuntimeStatus {
    /// Returns the instances of a container, newest first.
    pub fn instances_of<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a Instance> {
        self.instances.iter().filter(move |i| lookup::is_same(&i.name, name))
    }

    /// Returns the newest instance of a container.
    pub fn newest(&self, name: &str) -> Option<&Instance> {
        self.instances.iter().find(|i| lookup::is_same(&i.name, name))
    }

    /// Returns the instances for repeated lookups. The first one of a container is its newest.
    pub(crate) fn by_name(&self) -> ByName<'_, Instance> {
        ByName::new(&self.instances)
    }
}

impl Named for Instance {
    fn name(&self) -> &str {
        &self.name
    }
}
