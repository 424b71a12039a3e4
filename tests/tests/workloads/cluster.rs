//! An agent and a `kubectl` that is connected to it.

use std::ops::{Deref, DerefMut};

use husk_kubectl::{CommandOutput, Kubectl};
use husk_test_support::world::World;
use serde_json::{Value, json};

/// Address of the agent's unauthenticated port in the test's network namespace.
const API: &str = "127.0.0.1:8001";

/// A running agent.
pub(crate) struct Cluster {
    world: World,
    kubectl: Kubectl,
}

impl Cluster {
    /// Starts an agent. Returns `None` if the test is skipped, or has already run in a child process.
    pub(crate) fn start() -> Option<Self> {
        Self::configured("")
    }

    /// Like [`start`](Self::start), with additional lines for the configuration file.
    pub(crate) fn configured(lines: &str) -> Option<Self> {
        let program = husk_prerequisites::kubectl::newest()?;
        if !husk_test_support::namespace::is_isolated() {
            return None;
        }
        let world = World::configured(&format!("resolvConf: ''\nhusk: {{listen: '{API}'}}\n{lines}"));
        Some(Self { world, kubectl: Kubectl::new(&program, API.parse().expect("an address")) })
    }

    /// Runs `kubectl` with arguments that are separated by spaces.
    pub(crate) fn run(&self, line: &str) -> CommandOutput {
        let arguments: Vec<&str> = line.split(' ').collect();
        self.kubectl.command(&arguments).output().expect("kubectl starts").into()
    }

    /// Runs a `kubectl` command that must succeed, and returns its output.
    #[track_caller]
    pub(crate) fn kubectl(&self, line: &str) -> String {
        let output = self.run(line);
        assert_eq!(output.code, 0, "kubectl {line}: {output:?}\n{}", self.log());
        output.out
    }

    /// Applies a manifest with `kubectl apply`.
    #[track_caller]
    pub(crate) fn apply(&self, manifest: impl ToString) {
        let file = self.path("manifest.yaml");
        std::fs::write(&file, manifest.to_string()).expect("written");
        self.kubectl(&format!("apply -f {}", file.display()));
    }

    /// Waits for a rollout to complete.
    #[track_caller]
    pub(crate) fn roll_out(&self, workload: &str) {
        self.kubectl(&format!("rollout status {workload} --timeout=180s"));
    }

    /// Returns an object, such as `deployment/web`.
    #[track_caller]
    pub(crate) fn object(&self, name: &str) -> Value {
        serde_json::from_str(&self.kubectl(&format!("get {name} -o json"))).expect("JSON")
    }

    /// Waits until the objects of a resource in the default namespace satisfy the predicate, and returns them.
    pub(crate) fn list_until(&mut self, resource: &str, predicate: impl Fn(&[Value]) -> bool) -> Vec<Value> {
        self.until(resource, |world| Some(list(world, resource)?).filter(|items| predicate(items)))
    }

    /// Waits until the only object of a resource has a condition, and returns the condition.
    pub(crate) fn condition_until(&mut self, resource: &str, kind: &str, predicate: impl Fn(&Value) -> bool) -> Value {
        self.until(&format!("the condition {kind} of {resource}"), |world| {
            let items = list(world, resource)?;
            let conditions = items.first()?["status"]["conditions"].as_array()?;
            conditions.iter().find(|condition| condition["type"] == kind && predicate(condition)).cloned()
        })
    }

    /// Returns the objects of a resource in the default namespace.
    pub(crate) fn list(&self, resource: &str) -> Vec<Value> {
        list(self, resource).expect("the agent responds")
    }
}

impl Deref for Cluster {
    type Target = World;

    fn deref(&self) -> &World {
        &self.world
    }
}

impl DerefMut for Cluster {
    fn deref_mut(&mut self) -> &mut World {
        &mut self.world
    }
}

fn list(world: &World, resource: &str) -> Option<Vec<Value>> {
    let group = match resource {
        "jobs" | "cronjobs" => "apis/batch",
        "deployments" | "replicasets" | "statefulsets" | "daemonsets" => "apis/apps",
        _ => "api",
    };
    world.get(&format!("/{group}/v1/namespaces/default/{resource}"))?.ok()["items"].as_array().cloned()
}

/// Returns a workload of the group `apps` whose pods have the label `app=NAME` and run a shell script.
pub(crate) fn workload(kind: &str, name: &str, script: &str) -> Value {
    let mut template = json!({"metadata": {"labels": {"app": name}}, "spec": husk_test_support::world::shell(script)});
    template["spec"]["terminationGracePeriodSeconds"] = 1.into();
    let spec = json!({"selector": {"matchLabels": {"app": name}}, "template": template});
    json!({"apiVersion": "apps/v1", "kind": kind, "metadata": {"name": name}, "spec": spec})
}

/// Returns a Deployment whose pods sleep.
pub(crate) fn deployment(name: &str, replicas: u32) -> Value {
    let mut deployment = workload("Deployment", name, "sleep 100000");
    deployment["spec"]["replicas"] = replicas.into();
    deployment
}

/// Returns a Job whose pods run a shell script once. `spec` holds the other fields of its spec.
pub(crate) fn job(name: &str, script: &str, mut spec: Value) -> Value {
    spec["template"] = json!({"spec": husk_test_support::world::shell(script)});
    spec["template"]["spec"]["restartPolicy"] = "Never".into();
    json!({"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": name}, "spec": spec})
}

/// Returns the name of an object.
pub(crate) fn name(object: &Value) -> &str {
    object["metadata"]["name"].as_str().expect("a name")
}

/// Returns the sorted uids of objects.
pub(crate) fn uids(objects: &[Value]) -> Vec<String> {
    let mut uids: Vec<String> = objects.iter().map(|object| object["metadata"]["uid"].to_string()).collect();
    uids.sort();
    uids
}

/// Returns a predicate that is true for exactly `count` pods that are all ready and not terminating.
pub(crate) fn all_ready(count: usize) -> impl Fn(&[Value]) -> bool {
    let is_serving =
        |pod: &Value| husk_test_support::world::is_ready(pod) && pod["metadata"]["deletionTimestamp"].is_null();
    move |pods| pods.len() == count && pods.iter().all(is_serving)
}
