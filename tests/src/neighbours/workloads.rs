//! The manifests of the service and of its neighbours.

use husk_test_support::world::shell;
use serde_json::{Value, json};

use super::run::Node;
use super::{Agent, Kind, Limits, Neighbour};

/// The label whose value is the kind of a neighbour's objects.
pub(super) const LABEL: &str = "neighbour";
/// The last line in the log of a neighbour that has done its harm.
pub(super) const DONE: &str = "done";
/// The memory request of the service.
pub(super) const SERVICE_MIB: u64 = 16;
/// Number of pods of [`Kind::FinishedJobs`]. Their logs exceed the node's memory.
pub(super) const COMPLETIONS: u64 = 140;
/// The users of the pods of [`Kind::Users`].
pub(super) const USERS: [u32; 8] = [1000, 1001, 1002, 1003, 1004, 1005, 1006, 0];

/// Returns the Guaranteed pod. One failed probe makes it unready, and each probe needs new memory and descriptors.
pub(super) fn service(agent: Agent) -> Value {
    let mut spec = with_volume(shell(include_str!("service.sh")), json!({"emptyDir": {}}));
    let probe = format!("{} && ls /volume", allocate(3));

    // The file calls of a pod with the agent's user would keep the agent's threads from ending.
    if agent == Agent::Idle {
        spec["securityContext"] = json!({"runAsUser": 2000});
    }

    let container = &mut spec["containers"][0];
    container["resources"] =
        json!({"limits": {"cpu": "500m", "memory": format!("{SERVICE_MIB}Mi"), "ephemeral-storage": "1Mi"}});
    container["readinessProbe"] = json!({
        "exec": {"command": ["sh", "-c", probe]}, "periodSeconds": 3, "timeoutSeconds": 60, "failureThreshold": 1,
    });
    object("v1", "Pod", "service", spec)
}

pub(super) fn secret() -> Value {
    json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "login"}, "stringData": {"token": "example"}})
}

/// Returns a pod that succeeds if it gets memory, tmpfs and disk space.
pub(super) fn newcomer(name: &str) -> Value {
    let mut spec = with_volume(shell("cp /volume/token /tmp/token"), json!({"secret": {"secretName": "login"}}));
    spec["restartPolicy"] = "Never".into();
    object("v1", "Pod", name, spec)
}

impl Neighbour {
    /// Returns the neighbour's objects.
    pub(super) fn objects(self, node: &impl Node) -> Vec<Value> {
        let share = json!({"hostPath": {"path": node.share()}});

        match self.kind {
            // The small pods fill the memory that the first leaves, and the last pod never stops growing.
            Kind::Leak => [(1, 24, 0), (12, 2, 4), (1, 200, 12)]
                .map(|(replicas, mib, delay)| {
                    self.deployment(mib, replicas, once(&format!("sleep {delay}; {}", allocate(mib))))
                })
                .into(),
            // Small pods that each stay within their own share can still exceed the node's limit together.
            Kind::Descriptors => [(1, 350), (24, 44), (1, 8000)]
                .map(|(replicas, files)| self.deployment(files, replicas, once(&open_files(files))))
                .into(),
            Kind::P3 => (0..)
                .zip(["yield", "memory", "streams", "timers", "readers", "sockets", "requests"])
                .map(|(number, excess)| {
                    let container = json!({"name": "app", "image": "p3-tool", "args": [format!("hostile {excess}")]});
                    self.deployment(number, 2, json!({"containers": [container]}))
                })
                .collect(),
            Kind::Logs => {
                let script =
                    format!("while sleep 0.5; do for _ in {{1..64}}; do printf '%4000s\\n' {DONE}; done; done");
                vec![self.deployment(0, 4, shell(&script))]
            }
            Kind::Tmpfs => vec![self.filler("Memory")],
            Kind::Disk => vec![self.filler("")],
            Kind::Replicas => vec![self.deployment(0, 300, once("true"))],
            Kind::Users => USERS.map(|user| self.deployment(user, 1, first_write(user))).into(),
            Kind::HungVolume => vec![self.deployment(0, 4, with_volume(reader(&["true"]), share))],
            Kind::HungFiles => vec![self.deployment(0, 10, with_volume(reader(&["cat", "/volume/file"]), share))],
            Kind::FinishedJobs => vec![self.job()],
            Kind::StuckCronJobs => (0..20).map(|number| self.cron_job(number)).collect(),
            Kind::ApiClients => self.api_clients(),
            Kind::Lookups => self.lookups(),
            Kind::Compilations => self.compilations(&node.costly_image()),
            Kind::Ports => self.ports(),
            Kind::SlowVolume => self.slow_volume(share),
        }
    }

    fn filler(self, medium: &str) -> Value {
        let mut volume = json!({"emptyDir": {"medium": medium}});
        if self.limits == Limits::Set {
            volume["emptyDir"]["sizeLimit"] = "2Mi".into();
        }

        let script = "dd if=/dev/zero of=/volume/file bs=64k count=4096 || test -s /volume/file";
        self.deployment(0, 4, with_volume(once(script), volume))
    }

    fn job(self) -> Value {
        let mut pod = shell("printf -v lines '%63s\\n' {1..250}; for _ in {1..16}; do echo -n \"$lines\"; done");
        pod["restartPolicy"] = "Never".into();

        let spec = json!({"completions": COMPLETIONS, "parallelism": 3, "template": self.template(0, pod)});
        self.object("batch/v1", "Job", 0, spec)
    }

    fn cron_job(self, number: u32) -> Value {
        // Large pods fill the node sooner.
        let args = vec!["x"; 2000];
        let container =
            json!({"name": "app", "image": "registry.invalid/report:1", "imagePullPolicy": "Never", "args": args});
        let template = self.template(number, json!({"restartPolicy": "Never", "containers": [container]}));

        // A CronJob starts at most one Job a minute, so many pods in each stand for the runs of several weeks.
        let (policy, parallelism) = if self.limits == Limits::Set { ("Forbid", 1) } else { ("Allow", 40) };
        let spec = json!({
            "schedule": "@every 1s",
            "concurrencyPolicy": policy,
            "jobTemplate": {"metadata": template["metadata"], "spec": {"parallelism": parallelism, "template": template}},
        });
        self.object("batch/v1", "CronJob", number, spec)
    }

    pub(super) fn deployment(self, number: u32, replicas: u32, pod: Value) -> Value {
        let template = self.template(number, pod);
        let selector = json!({"matchLabels": template["metadata"]["labels"]});
        let spec = json!({"replicas": replicas, "selector": selector, "template": template});
        self.object("apps/v1", "Deployment", number, spec)
    }

    fn template(self, number: u32, mut pod: Value) -> Value {
        if self.limits == Limits::Set {
            pod["containers"][0]["resources"] =
                json!({"requests": {"cpu": "5m", "memory": "2Mi"}, "limits": {"cpu": "200m", "memory": "8Mi"}});
        }
        json!({"metadata": {"labels": {LABEL: self.kind.name(), "number": number.to_string()}}, "spec": pod})
    }

    fn object(self, api_version: &str, kind: &str, number: u32, spec: Value) -> Value {
        let mut object = object(api_version, kind, &format!("{}-{number}", self.kind.name()), spec);
        object["metadata"]["labels"] = json!({LABEL: self.kind.name()});
        object
    }
}

pub(super) fn object(api_version: &str, kind: &str, name: &str, spec: Value) -> Value {
    json!({"apiVersion": api_version, "kind": kind, "metadata": {"name": name}, "spec": spec})
}

/// Returns a pod that runs a script, and then keeps the resources that the script has acquired.
pub(super) fn once(script: &str) -> Value {
    shell(&format!("{script} && echo {DONE}; sleep 10000; exit"))
}

pub(super) fn allocate(mib: u32) -> String {
    format!("printf -v block %32768s && for i in {{1..{}}}; do blocks[i]=$block; done", mib * 32)
}

fn open_files(count: u32) -> String {
    format!("for i in {{10..{}}}; do eval \"exec $i</etc/hosts\"; done", count + 9)
}

/// Returns a pod that first writes to its root after a pause and together with the others, so that it needs new threads.
fn first_write(user: u32) -> Value {
    let mut pod = once("sleep 12; usleep $((4000000 - ${EPOCHREALTIME/./} % 4000000)); echo 1 >/tmp/state");
    pod["securityContext"] = json!({"runAsUser": user});
    pod
}

/// Returns a pod that blocks on a file of its volume, and runs two probes every second.
pub(super) fn reader(probe: &[&str]) -> Value {
    let mut pod = shell(&format!("echo {DONE}; cat /volume/file; echo returned; sleep 10000"));
    for name in ["readinessProbe", "livenessProbe"] {
        pod["containers"][0][name] = json!({"exec": {"command": probe}, "periodSeconds": 1, "failureThreshold": 1000});
    }
    pod
}

pub(super) fn with_volume(mut pod: Value, mut volume: Value) -> Value {
    volume["name"] = "volume".into();
    pod["volumes"] = json!([volume]);
    pod["containers"][0]["volumeMounts"] = json!([{"name": "volume", "mountPath": "/volume"}]);
    pod
}
