//! Runs a mix through the API, and checks the service throughout.
//!
//! Durations are counted in the service's ticks, so they stretch on a busy machine, and a stalled service fails the run.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, ensure};
use husk_test_support::client::Response;
use husk_test_support::wait::Wait;
use husk_test_support::world::{PODS, is_ready, restarts};
use serde_json::Value;

use super::workloads::{self, COMPLETIONS, DONE, LABEL, USERS};
use super::{Agent, Kind, Limits, Mix, Neighbour};

/// Number of ticks after which the agent's idle threads have ended.
const IDLE_TICKS: u64 = 15;
/// Number of ticks that include at least one probe of the service.
const PROBE_TICKS: u64 = 4;
/// Number of ticks that a neighbour gets to do its harm on a node that may have to refuse it.
const ARRIVAL_TICKS: u64 = 18;
/// Number of ticks in which hung probes or stuck Jobs would exhaust the node.
const PILE_UP_TICKS: u64 = 40;

/// A node without pods that has the image `busybox`.
pub trait Node {
    /// Time after which a wait is considered stuck.
    const TIMEOUT: Duration;
    /// Smallest part of a busy agent's CPU time that pods must be charged. The rest answers the test's own requests.
    const MIN_CHARGED: f64;

    /// Sends one request to the API. Returns `None` if there is no response.
    fn send(&self, method: &str, path: &str, body: Option<&Value>) -> Option<Response>;

    /// Returns the host path of a directory in which opening `file` never returns.
    fn share(&self) -> String;

    /// Makes as many other calls on that directory hang as the node's kernel allows.
    fn hang_share(&self);

    /// Returns an image that the node cannot compile in its memory.
    fn costly_image(&self) -> String;
}

/// Runs a mix, and returns a summary of the node's warnings.
///
/// # Errors
///
/// Fails if the service is disturbed, if a request gets no response, if a good neighbour does not finish, or if the
/// node does not recover.
pub fn run(mix: &Mix, node: &impl Node) -> Result<String> {
    let mut run = Run { node, ready_since: None };
    let result = run.start_service(mix.agent).and_then(|()| run.play(mix));

    result.map_err(|error| anyhow!("{error:#}\n{}", run.warnings().unwrap_or_default()))
}

pub(super) struct Run<'a, N> {
    node: &'a N,
    /// The time at which the service became ready. A change reveals an interruption between two checks.
    ready_since: Option<Value>,
}

/// The last line of the service's log.
struct Progress {
    ticks: u64,
    requests: u64,
}

impl<N: Node> Run<'_, N> {
    fn start_service(&mut self, agent: Agent) -> Result<()> {
        self.create(&workloads::secret())?;
        self.create(&workloads::service(agent))?;

        self.until("the service is ready", || Ok(is_ready(&self.pod("service")?) && self.progress().is_ok()))?;
        self.ready_since = ready_since(&self.pod("service")?);
        Ok(())
    }

    fn play(&self, mix: &Mix) -> Result<String> {
        for good in &mix.good {
            self.run_good(*good).with_context(|| format!("beside {}", good.name()))?;
            self.until("the good neighbour is deleted", || self.delete_neighbours())?;
        }

        if mix.agent == Agent::Idle {
            self.pass(IDLE_TICKS)?;
        }

        let Some((first, others)) = mix.neighbours.split_first() else { return self.warnings() };
        self.add_first(*first).with_context(|| format!("beside {first}"))?;
        for neighbour in others {
            self.add_further(*neighbour).with_context(|| format!("after adding {neighbour}"))?;
        }
        let warnings = self.warnings()?;

        self.until("the neighbours are deleted", || self.delete_neighbours())?;
        self.run_newcomer("after")?;
        self.pass(PROBE_TICKS)?;
        Ok(warnings)
    }

    /// Adds a neighbour that has the node to itself, and must therefore be able to do its harm.
    fn add_first(&self, neighbour: Neighbour) -> Result<()> {
        neighbour.objects(self.node).iter().try_for_each(|object| self.create(object))?;

        // On a busy machine, all pods of the Job take longer than the timeout, which is only meant to end a stuck test.
        if neighbour.kind == Kind::FinishedJobs {
            for count in (20..COMPLETIONS).step_by(20) {
                self.until("the Job makes progress", || Ok(self.completions()? >= count))?;
            }
        }
        self.until("the neighbour has done its harm", || self.is_done(neighbour.kind))?;
        self.endure(neighbour)?;
        self.check_account(neighbour.kind)?;

        match neighbour.kind {
            // These may leave no room for another pod.
            Kind::Leak
            | Kind::StuckCronJobs
            | Kind::Replicas
            | Kind::Disk
            | Kind::Descriptors
            | Kind::HungFiles
            | Kind::SlowVolume
            | Kind::P3 => Ok(()),
            Kind::FinishedJobs
            | Kind::Logs
            | Kind::Tmpfs
            | Kind::Users
            | Kind::HungVolume
            | Kind::ApiClients
            | Kind::Lookups
            | Kind::Compilations
            | Kind::Ports => self.run_newcomer("beside"),
        }
    }

    fn add_further(&self, neighbour: Neighbour) -> Result<()> {
        for object in neighbour.objects(self.node) {
            // A full disk or store rejects writes with a server error.
            let response = self.post(&object)?;
            ensure!(matches!(response.code, 201 | 500..), "an object was rejected: {}", response.body);
        }

        let end = self.progress()?.ticks + ARRIVAL_TICKS;
        self.until("the service ticks", || Ok(self.is_done(neighbour.kind)? || self.progress()?.ticks >= end))?;
        self.endure(neighbour)
    }

    /// Leaves a neighbour time to take effect, and then makes the service answer a request and grow.
    fn endure(&self, neighbour: Neighbour) -> Result<()> {
        if neighbour.kind == Kind::HungVolume {
            self.node.hang_share();
        }

        self.pass(match (neighbour.kind, neighbour.limits) {
            (Kind::HungFiles | Kind::StuckCronJobs, Limits::Unset) => PILE_UP_TICKS,
            (Kind::Leak | Kind::Replicas | Kind::Disk | Kind::Descriptors | Kind::P3, _) => 4 * PROBE_TICKS,
            (Kind::ApiClients | Kind::Compilations | Kind::SlowVolume, _) => PILE_UP_TICKS,
            _ => PROBE_TICKS,
        })?;

        let before = self.progress()?.requests;
        let response = self.send("GET", &format!("{PODS}/service:8080/proxy/"), None)?;
        ensure!(response.code == 204, "the service did not answer: {}", response.body);
        self.until("the service has grown", || Ok(self.progress()?.requests > before))?;

        // A probe that cannot even start leaves the pod ready.
        let failures = self.list("Event", "fieldSelector=involvedObject.name%3Dservice,reason%3DUnhealthy")?;
        ensure!(failures.is_empty(), "a probe of the service failed: {}", failures[0]["message"]);
        Ok(())
    }

    /// Returns whether a neighbour has done its harm, or has been ended for trying.
    fn is_done(&self, kind: Kind) -> Result<bool> {
        let selector = format!("labelSelector={LABEL}%3D{}&limit={}", kind.name(), USERS.len());
        let pods = || self.list("Pod", &selector);

        match kind {
            Kind::FinishedJobs => Ok(self.completions()? == COMPLETIONS),
            Kind::StuckCronJobs | Kind::Compilations => Ok(!pods()?.is_empty()),
            Kind::Replicas => {
                let deployments = self.list("Deployment", &selector)?;
                Ok(deployments.iter().any(|deployment| deployment["status"]["readyReplicas"].as_u64() >= Some(10)))
            }
            Kind::P3 => Ok(pods()?.iter().any(|pod| restarts(pod) > 0)),
            Kind::Lookups => Ok(self.warnings()?.contains("DNSLookupFailed")),
            Kind::ApiClients => Ok(pods()?.iter().any(|pod| is_ready(pod) || restarts(pod) > 0)),
            Kind::Ports => Ok(self.count_done(&pods()?)? == 2),
            Kind::Users => Ok(self.count_done(&pods()?)? == USERS.len()),
            _ => {
                let pods = pods()?;
                Ok(self.count_done(&pods)? > 0 || pods.iter().any(|pod| pod["status"]["reason"] == "Evicted"))
            }
        }
    }

    /// Returns the number of pods of [`Kind::FinishedJobs`] that have succeeded.
    fn completions(&self) -> Result<u64> {
        let jobs = self.list("Job", &format!("labelSelector={LABEL}%3D{}", Kind::FinishedJobs.name()))?;
        Ok(jobs.iter().filter_map(|job| job["status"]["succeeded"].as_u64()).sum())
    }

    fn count_done(&self, pods: &[Value]) -> Result<usize> {
        let mut count = 0;
        for name in pods.iter().filter_map(|pod| pod["metadata"]["name"].as_str()) {
            let line = self.last_line(name)?;
            ensure!(!line.contains("Permission denied"), "{name} cannot use its own files: {line}");
            count += usize::from(line == DONE);
        }
        Ok(count)
    }

    /// Deletes the neighbours' objects, owners first. Returns whether none was left.
    fn delete_neighbours(&self) -> Result<bool> {
        let selector = format!("labelSelector={LABEL}");
        let mut is_empty = true;

        for kind in ["CronJob", "Deployment", "Job", "ReplicaSet", "Pod", "ConfigMap", "RoleBinding"] {
            let Some(object) = self.list(kind, &format!("{selector}&limit=1"))?.pop() else { continue };
            is_empty = false;

            if object["metadata"]["deletionTimestamp"].is_null() {
                let path = format!("{}?{selector}&propagationPolicy=Background", collection(kind));
                let response = self.send("DELETE", &path, None)?;
                ensure!(response.code == 200, "DELETE {path}: {}", response.body);
            }
        }
        Ok(is_empty)
    }

    fn run_newcomer(&self, name: &str) -> Result<()> {
        // The space of deleted pods is released in the background.
        self.until("a new pod is stored", || Ok(self.post(&workloads::newcomer(name))?.code == 201))?;

        self.until("a new pod has run", || {
            let status = &self.pod(name)?["status"];
            ensure!(status["phase"] != "Failed", "a new pod failed: {status}: {}", self.last_line(name)?);
            Ok(status["phase"] == "Succeeded")
        })
    }

    pub(super) fn pass(&self, ticks: u64) -> Result<()> {
        let end = self.progress()?.ticks + ticks;
        self.until("the service ticks", || Ok(self.progress()?.ticks >= end))
    }

    /// Polls a condition, and checks the service each time.
    pub(super) fn until(&self, what: &str, condition: impl Fn() -> Result<bool>) -> Result<()> {
        let result = Wait::DEFAULT.timeout(N::TIMEOUT).interval(Duration::from_secs(1)).try_until(|| {
            self.check_service().and_then(|()| condition()).map(|is_met| is_met.then_some(())).transpose()
        });
        result.context("timed out").flatten().with_context(|| format!("waiting until {what}"))
    }

    fn check_service(&self) -> Result<()> {
        let pod = self.pod("service")?;
        let has_stayed_ready = self.ready_since.is_none() || ready_since(&pod) == self.ready_since;
        ensure!(has_stayed_ready && restarts(&pod) == 0, "the service was disturbed: {}", pod["status"]);
        Ok(())
    }

    fn progress(&self) -> Result<Progress> {
        let line = self.last_line("service")?;
        let parse = |(ticks, requests): (&str, &str)| {
            Some(Progress { ticks: ticks.parse().ok()?, requests: requests.parse().ok()? })
        };
        line.split_once(' ').and_then(parse).with_context(|| format!("the service logged {line:?}"))
    }

    /// Returns one line for each reason of a warning and each workload that has it.
    pub(super) fn warnings(&self) -> Result<String> {
        let mut messages = BTreeMap::new();
        for event in self.list("Event", "fieldSelector=type%3DWarning")? {
            let [name, reason, message] = [&event["involvedObject"]["name"], &event["reason"], &event["message"]]
                .map(|field| field.as_str().unwrap_or_default());
            let workload = name.split('-').next().unwrap_or_default();
            messages.insert(format!("{workload} {reason}"), format!("  {name}: {reason}: {message:.200}\n"));
        }
        Ok(messages.into_values().collect())
    }

    pub(super) fn last_line(&self, pod: &str) -> Result<String> {
        Ok(self.send("GET", &format!("{PODS}/{pod}/log?tailLines=1"), None)?.body.trim().to_owned())
    }

    pub(super) fn pod(&self, name: &str) -> Result<Value> {
        self.get(&format!("{PODS}/{name}"))
    }

    pub(super) fn list(&self, kind: &str, query: &str) -> Result<Vec<Value>> {
        Ok(serde_json::from_value(self.get(&format!("{}?{query}", collection(kind)))?["items"].take())?)
    }

    pub(super) fn get(&self, path: &str) -> Result<Value> {
        let response = self.send("GET", path, None)?;
        ensure!(response.code == 200, "GET {path}: {}", response.body);
        Ok(response.body.parse()?)
    }

    pub(super) fn create(&self, object: &Value) -> Result<()> {
        let response = self.post(object)?;
        ensure!(response.code == 201, "an object was rejected: {}", response.body);
        Ok(())
    }

    fn post(&self, object: &Value) -> Result<Response> {
        self.send("POST", &collection(object["kind"].as_str().unwrap_or_default()), Some(object))
    }

    pub(super) fn send(&self, method: &str, path: &str, body: Option<&Value>) -> Result<Response> {
        self.node.send(method, path, body).with_context(|| format!("the API did not answer {method} {path}"))
    }
}

pub(super) fn collection(kind: &str) -> String {
    let group = match kind {
        "Deployment" | "ReplicaSet" => "apis/apps",
        "CronJob" | "Job" => "apis/batch",
        "RoleBinding" => "apis/rbac.authorization.k8s.io",
        _ => "api",
    };
    format!("/{group}/v1/namespaces/default/{}s", kind.to_lowercase())
}

fn ready_since(pod: &Value) -> Option<Value> {
    let ready = pod["status"]["conditions"].as_array()?.iter().find(|condition| condition["type"] == "Ready")?;
    is_ready(pod).then(|| ready["lastTransitionTime"].clone())
}
