//! Decides whether a system on trial is committed. It must be as healthy as the previous one was at the switch.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use husk_core::trial::Health;
use serde::{Deserialize, Serialize};

/// The conditions that must hold after an update if they held before it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Checks {
    /// Whether the agent's `/readyz` succeeds.
    pub agent_ready: bool,
    /// Whether an interface has a carrier and an address.
    pub uplink: bool,
    /// Whether the default gateway responds to ARP.
    pub gateway: bool,
    /// Whether the node is connected to its cluster.
    pub cluster: bool,
}

/// The state of a pod that is expected to survive a reboot.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PodHealth {
    /// The pod as `namespace/name`, or its workload as `namespace/Kind/name` if a replacement would serve as well.
    pub name: String,
    /// Whether the pod's `Ready` condition is true.
    pub is_ready: bool,
    /// Whether the pod's phase is `Succeeded`.
    pub has_succeeded: bool,
    /// The description of the duties that its guests report as failing.
    pub failing_duties: Option<String>,
    /// The sum of its containers' restart counts.
    pub restarts: u64,
    /// Whether the pod belongs to the cluster, which may move it to another node.
    pub is_of_cluster: bool,
}

/// The health of a board at one moment.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Observation {
    /// The pods, or `None` if the agent does not respond.
    pub pods: Option<Vec<PodHealth>>,
    /// The results of the other checks.
    pub checks: Checks,
}

impl Observation {
    fn failing_duties(&self, name: &str) -> Option<&str> {
        self.pods.iter().flatten().filter(|pod| pod.name == name).find_map(|pod| pod.failing_duties.as_deref())
    }
}

/// The health of a board before a switch.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Baseline {
    /// The number of Ready pods for each [`PodHealth::name`].
    ready: BTreeMap<String, usize>,
    /// The names in `ready` that belong to the cluster.
    of_cluster: BTreeSet<String>,
    /// The names in `ready` of which no pod failed a duty.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    working: BTreeSet<String>,
    checks: Checks,
}

impl Baseline {
    /// Records the checks that pass and the pods that are Ready.
    pub fn new(observation: &Observation) -> Self {
        let mut baseline = Self { checks: observation.checks, ..Self::default() };
        for pod in observation.pods.iter().flatten().filter(|pod| pod.is_ready) {
            *baseline.ready.entry(pod.name.clone()).or_default() += 1;
            baseline.of_cluster.extend(pod.is_of_cluster.then(|| pod.name.clone()));
        }

        let has_no_failure = |name: &&String| observation.failing_duties(name).is_none();
        baseline.working = baseline.ready.keys().filter(has_no_failure).cloned().collect();
        baseline
    }

    /// Returns the number of restarts of the required pods, or else the first regression.
    pub fn compare(&self, now: &Observation) -> Result<u64, String> {
        let pods = now.pods.as_ref().ok_or("the agent does not respond")?;
        let checks = [
            (self.checks.agent_ready, now.checks.agent_ready, "the agent is not ready"),
            (self.checks.uplink, now.checks.uplink, "the uplink is down: no interface has a link and an address"),
            (self.checks.gateway, now.checks.gateway, "the uplink is down: the gateway does not respond"),
            (self.checks.cluster, now.checks.cluster, "the uplink is down: the cluster is unreachable"),
        ];
        if let Some((_, _, problem)) = checks.into_iter().find(|(before, now, _)| *before && !*now) {
            return Err(problem.to_owned());
        }
        let mut restarts = 0;
        for (name, required) in &self.ready {
            let named = || pods.iter().filter(move |pod| pod.name == *name);
            let healthy = || named().filter(|pod| pod.is_ready || pod.has_succeeded);
            match named().next() {
                None if now.checks.cluster && self.of_cluster.contains(name) => {}
                None => return Err(format!("pod {name} is missing")),
                Some(_) if healthy().count() < *required => return Err(format!("pod {name} is not Ready")),
                Some(_) if let Some(duties) = now.failing_duties(name).filter(|_| self.working.contains(name)) => {
                    return Err(format!("pod {name} fails a duty: {duties}"));
                }
                Some(_) => restarts += healthy().map(|pod| pod.restarts).sum::<u64>(),
            }
        }
        Ok(restarts)
    }
}

/// The decision after one observation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// The trial continues. The text describes its state.
    Wait(String),
    /// The system has proved healthy.
    Commit,
    /// The trial has failed for this reason.
    RollBack(String),
}

/// The health decision for one trial. It performs no I/O and reads no clock.
#[derive(Clone, Debug)]
pub struct Trial {
    baseline: Baseline,
    settle: Duration,
    state: husk_core::trial::Trial,
}

impl Trial {
    /// Starts a trial. The board must become healthy before `deadline`, and then stay so for `settle`.
    pub fn new(baseline: Baseline, deadline: Duration, settle: Duration) -> Self {
        Self { baseline, settle, state: husk_core::trial::Trial::new(millis(deadline), millis(settle)) }
    }

    /// Evaluates an observation that was made `now` after the start of the trial.
    pub fn evaluate(&mut self, now: Duration, observation: &Observation) -> Verdict {
        let result = self.baseline.compare(observation);
        let health = result.as_ref().map_or(Health::Unhealthy, |&restarts| Health::Healthy { restarts });
        // Without a readiness probe, a container that crashes repeatedly is Ready whenever it runs.
        let problem = || result.err().unwrap_or_else(|| "a pod that was Ready keeps restarting".to_owned());

        match self.state.observe(millis(now), health) {
            husk_core::trial::Verdict::Unproven => Verdict::Wait(problem()),
            husk_core::trial::Verdict::Settling => {
                Verdict::Wait(format!("all checks pass, and must do so for {} s", self.settle.as_secs()))
            }
            husk_core::trial::Verdict::Commit => Verdict::Commit,
            husk_core::trial::Verdict::Revert => Verdict::RollBack(problem()),
        }
    }
}

fn millis(span: Duration) -> u64 {
    span.as_millis().try_into().unwrap_or(u64::MAX)
}
