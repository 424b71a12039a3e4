//! The scenario file, which describes what happens to the pods of a simulation, and when.
//!
//! Every field has a default. In the empty scenario nothing fails: images are pulled, init containers succeed, probes
//! pass, and app containers keep running or, in a job, exit with code 0.

mod fact;
mod script;

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::{Context, Result, anyhow, bail};
use husk_api::Settings;
use husk_core::duration::HumanDuration;
use husk_core::spec::{ContainerKind, PodMeta, PodSpec, RestartPolicy};
use serde::{Deserialize, Serialize};

pub use self::fact::*;
pub use self::script::*;

/// A scenario file.
#[derive(Clone, Debug, Default, PartialEq, Deserialize, Serialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct Scenario {
    /// Time at which the simulation stops, even if pods are still running. `--until` takes precedence.
    #[serde(skip_serializing_if = "is_default")]
    pub until: Option<HumanDuration>,
    /// Deletions, each of which applies to all pods.
    #[serde(skip_serializing_if = "is_default")]
    pub delete: Vec<Delete>,
    /// The node's `crashLoopBackOff.maxContainerRestartPeriod`.
    #[serde(skip_serializing_if = "is_default")]
    pub max_container_restart_period: Option<HumanDuration>,
    /// The node's `terminated-pod-gc-threshold`.
    #[serde(skip_serializing_if = "is_default")]
    pub terminated_pod_gc_threshold: Option<usize>,
    /// Behaviour of sandbox setup (the pod's address and volumes).
    #[serde(skip_serializing_if = "is_default")]
    pub set_up: SetUp,
    /// Behaviour of sandbox teardown.
    #[serde(skip_serializing_if = "is_default")]
    pub tear_down: TearDown,
    /// Scripts by container name, for pods that do not override them.
    #[serde(skip_serializing_if = "is_default")]
    pub containers: BTreeMap<String, Script>,
    /// Initial state of the node.
    #[serde(skip_serializing_if = "is_default")]
    pub node: NodeScript,
    /// Per-pod overrides by pod name. The second pod with the same name is `NAME#2`.
    #[serde(skip_serializing_if = "is_default")]
    pub pods: BTreeMap<String, PodScript>,
    /// Other timed events.
    #[serde(skip_serializing_if = "is_default")]
    pub facts: Vec<Fact>,
    /// Extra checks that test the core's guarantees.
    #[serde(skip_serializing_if = "is_default")]
    pub trials: Trials,
}

/// Overrides for one pod. Omitted fields and containers take the scenario-wide values.
#[derive(Clone, Debug, Default, PartialEq, Deserialize, Serialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct PodScript {
    /// Time at which the pod is created.
    #[serde(skip_serializing_if = "is_default")]
    pub applied: HumanDuration,
    /// Behaviour of sandbox setup.
    #[serde(skip_serializing_if = "is_default")]
    pub set_up: Option<SetUp>,
    /// Behaviour of sandbox teardown.
    #[serde(skip_serializing_if = "is_default")]
    pub tear_down: Option<TearDown>,
    /// Scripts by container name. Each replaces the whole scenario-wide script of that name.
    #[serde(skip_serializing_if = "is_default")]
    pub containers: BTreeMap<String, Script>,
}

/// Perturbations that must not change the behaviour of a correct core. An interval of 0 means never, and 1 means
/// always.
#[derive(Clone, Debug, Default, PartialEq, Deserialize, Serialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct Trials {
    /// Interval in steps at which a second node is restored from the records. It must then return the same actions.
    #[serde(skip_serializing_if = "is_default")]
    pub hand_over_every: u32,
    /// Interval in inputs at which an input is sent twice.
    #[serde(skip_serializing_if = "is_default")]
    pub repeat_every: u32,
    /// Interval in steps at which a pod is polled before anything is due.
    #[serde(skip_serializing_if = "is_default")]
    pub look_every: u32,
    /// Whether the core's timers fire before inputs that are due at the same time.
    #[serde(skip_serializing_if = "is_default")]
    pub timers_first: bool,
}

impl Trials {
    pub(crate) fn repeats(&self, input_count: u64) -> bool {
        self.repeat_every != 0 && input_count.is_multiple_of(self.repeat_every.into())
    }

    pub(crate) fn polls_early(&self, step: u64) -> bool {
        self.look_every != 0 && step.is_multiple_of(self.look_every.into())
    }
}

/// A simulated pod.
#[derive(Clone, Debug, PartialEq)]
pub struct Subject {
    /// Name by which a scenario refers to the pod.
    pub id: String,
    /// The pod's metadata.
    pub meta: PodMeta,
    /// The pod's spec.
    pub spec: PodSpec,
}

impl Subject {
    /// Creates subjects from pods in creation order. Each UID is set to the pod's scenario name, so that runs are
    /// reproducible.
    pub fn from_pods(pods: impl IntoIterator<Item = (PodMeta, PodSpec)>) -> Vec<Self> {
        let mut seen = BTreeMap::<String, u32>::new();
        let subject = |(mut meta, spec): (PodMeta, PodSpec)| {
            let count = seen.entry(meta.name.clone()).and_modify(|count| *count += 1).or_insert(1);
            let id = if *count == 1 { meta.name.clone() } else { format!("{}#{count}", meta.name) };
            meta.uid.clone_from(&id);
            // Start the generation at 1, as the API server does for a pod from a file.
            meta.generation = meta.generation.max(1);
            Self { id, meta, spec }
        };
        pods.into_iter().map(subject).collect()
    }
}

/// A deletion of the pod.
#[derive(Clone, Debug, PartialEq, Deserialize, Serialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Delete {
    /// Time of the deletion, measured from the start of the simulation.
    pub at: HumanDuration,
    /// Requested grace period in seconds. Defaults to the pod's.
    #[serde(skip_serializing_if = "is_default")]
    pub grace_period_seconds: Option<i64>,
}

/// Behaviour of sandbox setup.
#[derive(Clone, Debug, PartialEq, Deserialize, Serialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct SetUp {
    /// Duration of each attempt.
    pub takes: HumanDuration,
    /// Number of attempts that fail before one succeeds.
    pub fails: u32,
}

impl Default for SetUp {
    fn default() -> Self {
        Self { takes: HumanDuration::millis(100), fails: 0 }
    }
}

/// Behaviour of sandbox teardown.
#[derive(Clone, Debug, PartialEq, Deserialize, Serialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct TearDown {
    /// Duration of each attempt.
    pub takes: HumanDuration,
}

impl Default for TearDown {
    fn default() -> Self {
        Self { takes: HumanDuration::millis(50) }
    }
}

impl Scenario {
    /// Reads a scenario file and validates it against `pods`.
    ///
    /// # Errors
    /// Fails if the file cannot be read, or as [`parse`](Self::parse) does.
    pub fn read(path: &Path, pods: &[Subject]) -> Result<Self> {
        Self::read_with_warnings(path, pods).map(|(scenario, _)| scenario)
    }

    /// Like [`read`](Self::read), and also returns the warnings about the file's syntax.
    pub fn read_with_warnings(path: &Path, pods: &[Subject]) -> Result<(Self, Vec<String>)> {
        let name = format!("scenario {}", path.display());
        let bytes = husk_util::read_file_limited(path, husk_api::MAX_BYTES as u64)
            .with_context(|| format!("can't read {name}"))?;
        let text = husk_api::decode_text(&bytes).map_err(|error| anyhow!("{name} {error}"))?;
        let (scenario, settings) = Self::decode(&text, pods).with_context(|| name.clone())?;
        Ok((scenario, settings.warnings().iter().map(|warning| format!("{name}: {warning}")).collect()))
    }

    /// Parses a scenario and validates it against `pods`.
    ///
    /// # Errors
    /// Fails if the YAML is malformed or the scenario is invalid. The error names the location.
    pub fn parse(text: &str, pods: &[Subject]) -> Result<Self> {
        Self::decode(text, pods).map(|(scenario, _)| scenario)
    }

    fn decode(text: &str, pods: &[Subject]) -> Result<(Self, Settings)> {
        // A pod or a container may be named `y`, `no` or `007`.
        let settings = Settings::parse_untyped(text)?;
        let scenario: Self = settings.decode()?;
        scenario.check(pods)?;
        Ok((scenario, settings))
    }

    fn check(&self, pods: &[Subject]) -> Result<()> {
        let subject = |id: &str| {
            let known = || pods.iter().map(|pod| pod.id.as_str()).collect::<Vec<_>>().join(", ");
            let found = pods.iter().find(|pod| pod.id == id);
            found.with_context(|| format!("{id}: the manifest has no such pod (it has {})", known()))
        };
        for (name, script) in &self.containers {
            let specs: Vec<_> = pods.iter().map(|pod| &pod.spec).collect();
            check_container(&specs, name, script).with_context(|| format!("containers.{name}"))?;
        }
        for (id, pod_script) in &self.pods {
            let pod = subject(id).context("pods")?;
            for (name, script) in &pod_script.containers {
                check_container(&[&pod.spec], name, script).with_context(|| format!("pods.{id}.containers.{name}"))?;
            }
        }
        check_node(&self.node).context("node")?;
        for (n, fact) in self.facts.iter().enumerate() {
            let pod = fact.what.pod().map(&subject).transpose().with_context(|| format!("facts[{n}]"))?;
            if let (Some(pod), Some(name)) = (pod, fact.what.container())
                && pod.spec.container(name).is_none()
            {
                bail!("facts[{n}]: pod {} has no container {name}", pod.id);
            }
            fact.what.check().with_context(|| format!("facts[{n}]"))?;
        }
        Ok(())
    }

    /// Serializes the scenario as YAML, omitting default values.
    pub fn to_yaml(&self) -> String {
        // Serialization fails only for maps with non-scalar keys, and there are none.
        serde_saphyr::to_string(self).unwrap_or_default()
    }

    /// Returns whether the scenario restarts the agent.
    pub(crate) fn has_restarts(&self) -> bool {
        self.facts.iter().any(|fact| matches!(fact.what, What::Restart { .. }))
    }

    /// Returns the time of the last deletion.
    pub(crate) fn last_deletion(&self) -> Option<HumanDuration> {
        let facts = self.facts.iter().filter(|fact| matches!(fact.what, What::Delete { .. })).map(|fact| fact.at);
        self.delete.iter().map(|delete| delete.at).chain(facts).max()
    }

    /// Returns the sandbox setup behaviour for a pod.
    pub(crate) fn set_up<'s>(&'s self, pod_script: Option<&'s PodScript>) -> &'s SetUp {
        pod_script.and_then(|pod_script| pod_script.set_up.as_ref()).unwrap_or(&self.set_up)
    }

    /// Returns the sandbox teardown behaviour for a pod.
    pub(crate) fn tear_down<'s>(&'s self, pod_script: Option<&'s PodScript>) -> &'s TearDown {
        pod_script.and_then(|pod_script| pod_script.tear_down.as_ref()).unwrap_or(&self.tear_down)
    }

    /// Returns a container's script, with the default run filled in.
    pub fn script(&self, pod: &Subject, name: &str) -> Script {
        let pod_override = self.pods.get(&pod.id).and_then(|pod_script| pod_script.containers.get(name));
        let mut script = pod_override.or_else(|| self.containers.get(name)).cloned().unwrap_or_default();
        if script.runs.is_empty() {
            script.runs.push(default_run(&pod.spec, name));
        }
        script
    }
}

fn check_container(pods: &[&PodSpec], name: &str, script: &Script) -> Result<()> {
    if pods.iter().all(|pod| pod.container(name).is_none()) {
        let known: Vec<_> = pods.iter().flat_map(|pod| pod.all_containers()).map(|(_, c)| c.name.as_str()).collect();
        bail!("the pod has no such container (it has {})", known.join(", "));
    }
    script.check()
}

fn check_node(node: &NodeScript) -> Result<()> {
    let allocatable = node.allocatable.as_ref().map(Amounts::parse).transpose();
    allocatable.map(drop).map_err(|error| anyhow!("allocatable: {error}"))
}

impl What {
    fn check(&self) -> Result<()> {
        match self {
            Self::Node(node) => check_node(node).context("node"),
            Self::Update { change: Change::Resources { requests, limits, .. }, .. } => {
                requests.parse().map_err(|error| anyhow!("requests: {error}"))?;
                limits.parse().map_err(|error| anyhow!("limits: {error}"))?;
                Ok(())
            }
            _ => Ok(()),
        }
    }
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// Returns the run for a container whose script specifies none.
fn default_run(pod: &PodSpec, name: &str) -> Run {
    let ends_after = |secs| Run { duration: Some(HumanDuration::secs(secs)), ..Run::default() };
    match pod.container(name) {
        Some((ContainerKind::Init, container)) if !container.is_sidecar() => ends_after(2),
        Some((ContainerKind::App, container))
            if container.restart_policy.unwrap_or(pod.restart_policy) != RestartPolicy::Always =>
        {
            ends_after(30)
        }
        _ => Run::default(),
    }
}

#[cfg(test)]
mod tests {
    use husk_core::io::{Outcome, Trap};
    use husk_core::spec::{ContainerSpec, ProbeKind};

    use super::*;

    fn pods() -> Vec<Subject> {
        let named = |name: &str| ContainerSpec { name: name.into(), ..ContainerSpec::default() };
        let spec =
            PodSpec { init_containers: vec![named("prepare")], containers: vec![named("app")], ..PodSpec::default() };
        Subject::from_pods([(PodMeta { name: "web".into(), ..PodMeta::default() }, spec)])
    }

    #[test]
    fn full_scenario_is_parsed() {
        let text = "
until: 5m
delete: [{at: 2m, gracePeriodSeconds: 5}]
containers:
  app:
    image: {takes: 3s, fails: 1}
    runs:
    - {for: 30s, exit: 1}
    - {for: 1m, trap: OutOfMemory}
    - {}
    onStop: {takes: 2s}
    probes:
      readiness: {fails: [{from: 60s, to: 90s}, {to: 5s, since: start}]}
    hooks:
      preStop: {takes: 4s}
node: {allocatable: {memory: 64Mi}}
facts:
- {at: 3s, what: {delete: {pod: web, gracePeriodSeconds: 3}}}
- {at: 4s, what: {update: {pod: web, change: {resources: {container: app, requests: {memory: 8Mi}}}}}}
- {at: 5s, what: {pressure: {resource: Memory, usage: {web: 77}}}}
- {at: 6s, what: {restart: {after: Reboot, takes: 10s}}}
- {at: 7s, what: {node: {taints: [broken]}}}
";
        let scenario = Scenario::parse(text, &pods()).expect("valid");
        let app = scenario.script(&pods()[0], "app");
        assert_eq!(app.run(0).outcome(), Outcome::Code(1));
        assert_eq!(app.run(1).outcome(), Outcome::Trap(Trap::OutOfMemory));
        assert_eq!(app.run(7).duration, None);
        assert_eq!(app.probes.of(ProbeKind::Readiness).fails.len(), 2);
        assert_eq!(scenario.script(&pods()[0], "prepare").run(0).duration, Some(HumanDuration::secs(2)));
        assert_eq!(Scenario::parse(&scenario.to_yaml(), &pods()).expect("round trip"), scenario);
    }

    #[test]
    fn comment_only_file_is_empty_scenario() {
        assert!(Scenario::parse("# nothing happens\n", &pods()).expect("valid").containers.is_empty());
    }

    #[test]
    fn pod_overrides_fall_back_to_scenario_defaults() {
        let text = "
setUp: {takes: 3s}
tearDown: {takes: 4s}
containers:
  prepare: {runs: [{for: 5s}]}
  app: {runs: [{for: 6s, exit: 1}], image: {takes: 8s}}
pods:
  web: {applied: 1s, tearDown: {takes: 9s}, containers: {app: {runs: [{for: 7s}]}}}
";
        let pods = pods();
        let scenario = Scenario::parse(text, &pods).expect("valid");
        let pod_script = scenario.pods.get("web");
        assert_eq!(scenario.set_up(pod_script).takes, HumanDuration::secs(3));
        assert_eq!(
            (scenario.tear_down(pod_script).takes, scenario.tear_down(None).takes),
            (HumanDuration::secs(9), HumanDuration::secs(4))
        );
        assert_eq!(scenario.script(&pods[0], "prepare").run(0).duration, Some(HumanDuration::secs(5)));
        let app = scenario.script(&pods[0], "app");
        assert_eq!((app.run(0).duration, app.run(0).exit), (Some(HumanDuration::secs(7)), None));
        assert_eq!(app.image, ImageScript::default(), "a pod's script replaces the whole default script");
    }

    #[test]
    fn errors_name_their_location() {
        for (text, expected) in [
            ("containers: {appp: {}}", "containers.appp: the pod has no such container (it has prepare, app)"),
            ("containers: {app: {runs: [{exit: 1}]}}", "runs[0]: set `for`"),
            ("containers: {app: {runs: [{for: 1s, exit: 300}]}}", "runs[0].exit: 300"),
            ("containers: {app: {onStop: {ignores: true, takes: 1s}}}", "onStop"),
            ("containers: {app: {probes: {liveness: {fails: [{from: 9s, to: 3s}]}}}}", "probes.liveness.fails"),
            ("contaners: {}", "contaners"),
            ("pods: {wep: {}}", "wep: the manifest has no such pod (it has web)"),
            ("facts: [{at: 1s, what: {evict: {pod: wep, by: EvictionByEvictionApi}}}]", "facts[0]: wep: the manifest"),
            ("facts: [{at: 1s, what: {exit: {pod: web, container: ap}}}]", "facts[0]: pod web has no container ap"),
            ("facts: [{at: 1s, what: {node: {allocatable: {cpu: lots}}}}]", "facts[0]: node: allocatable"),
            ("until: soon", "soon"),
        ] {
            let error = format!("{:#}", Scenario::parse(text, &pods()).expect_err(text));
            assert!(error.contains(expected), "{text}: {error}");
        }
    }
}
