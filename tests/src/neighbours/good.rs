//! Good neighbours: workloads that stay within their requests, on a node that another such pod has filled.

use std::ops::Range;

use anyhow::{Result, ensure};
use husk_test_support::world::{PODS, shell};
use serde_json::{Value, json};

use super::run::{Node, Run, collection};
use super::workloads::{self, DONE, LABEL, SERVICE_MIB, allocate, once, with_volume};

/// Number of independent Jobs.
const JOBS: u64 = 80;
/// Number of those whose pods the queue must take at once. It is more than one workload may have waiting.
const QUEUED_JOBS: u64 = 68;
/// Part of the event of a Job that waits for a place in the queue.
const POSTPONED: &str = "for further pods";
/// Maximum number of pods that wait for each other.
const MAX_PEERS: u64 = 12;
/// Number of pods of a ring. They are more than may be queued on its disk.
const RING_PODS: u64 = 14;
/// Number of Jobs whose logs together exceed the memory for finished logs.
const EXPORTS: u64 = 6;
const EXPORT_LINES: usize = 3000;

/// The behaviour of a good neighbour.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Good {
    Jobs,
    Gang,
    Rollout,
    Chatty,
    /// Pods that wait for each other on a disk that is nearly full.
    Ring,
}

impl Good {
    pub(super) const ALL: [Self; 5] = [Self::Jobs, Self::Gang, Self::Rollout, Self::Chatty, Self::Ring];

    pub(super) fn name(self) -> String {
        format!("{self:?}").to_lowercase()
    }

    pub(super) fn parse(word: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|good| good.name() == word)
    }

    /// Returns the pod that fills `free` MiB of a node. The neighbour's requests take most of the memory that it leaves.
    fn ballast(self, free: u64) -> Value {
        let mut pod = match self {
            // A gang needs much of the memory itself, so this part is on the tmpfs.
            Self::Gang => {
                let mib = free * 2 / 5;
                let script = "dd if=/dev/zero of=/volume/file bs=64k count=4096 || test -s /volume/file";
                let volume = json!({"emptyDir": {"medium": "Memory", "sizeLimit": format!("{}Mi", mib - 2)}});
                requesting(&format!("{mib}Mi"), with_volume(once(script), volume))
            }
            // This leaves 512 KiB above the eviction threshold and the agent's reserve.
            Self::Ring => {
                let script = "set -- $(df -k /volume | tail -n 1) && \
                              dd if=/dev/zero of=/volume/file bs=64k count=$((($4 - $2 / 10 - $2 / 64 - 512) / 64))";
                with_volume(once(script), json!({"emptyDir": {}}))
            }
            Self::Jobs | Self::Rollout | Self::Chatty => {
                let mib = u32::try_from(free - 7).expect("a small node");
                requesting(&format!("{mib}Mi"), once(&allocate(mib * 4 / 5 - 1)))
            }
        };
        pod["restartPolicy"] = "Never".into();
        object("v1", "Pod", "ballast", pod)
    }
}

impl<N: Node> Run<'_, N> {
    /// Runs a good neighbour to its end. Fails if any of its work is refused, stalls or is cut short.
    pub(super) fn run_good(&self, good: Good) -> Result<()> {
        let free = self.free_mib()?;
        self.create(&good.ballast(free))?;
        self.until("the node is full", || Ok(self.last_line("ballast")? == DONE))?;

        // The node measures its supplies once a second.
        self.pass(2)?;
        match good {
            Good::Jobs => self.run_jobs()?,
            Good::Gang => self.run_gang(MAX_PEERS.min(free / 3))?,
            Good::Rollout => self.roll_out()?,
            Good::Chatty => self.run_exports()?,
            Good::Ring => self.run_ring()?,
        }

        let ballast = self.pod("ballast")?;
        ensure!(ballast["status"]["phase"] == "Running", "a pod within its request was ended: {}", ballast["status"]);

        match good {
            // The controller of a ring has to repeat some of its requests.
            Good::Ring => Ok(()),
            // Whether the last Jobs find the queue full depends on how fast the machine finishes the first.
            Good::Jobs => no_shortage(self.warnings()?.lines().filter(|line| !line.contains(POSTPONED))),
            Good::Gang | Good::Rollout | Good::Chatty => self.check_no_shortage(),
        }
    }

    /// Returns the allocatable memory that the service leaves. A board's kernel takes more than the simulated one.
    fn free_mib(&self) -> Result<u64> {
        let nodes = self.get("/api/v1/nodes")?;
        let quantity = nodes["items"][0]["status"]["allocatable"]["memory"].as_str().unwrap_or_default();
        let bytes = match quantity.strip_suffix("Ki") {
            Some(kib) => kib.parse::<u64>()? << 10,
            None => quantity.parse()?,
        };
        Ok((bytes >> 20) - SERVICE_MIB)
    }

    fn run_jobs(&self) -> Result<()> {
        self.create_jobs(0..QUEUED_JOBS, "sleep 1")?;
        self.until("each Job has a pod", || {
            let pods = self.good("Pod")?;
            self.check_no_shortage()?;

            // One of the pods is the ballast.
            Ok(pods.len() as u64 > QUEUED_JOBS)
        })?;

        self.create_jobs(QUEUED_JOBS..JOBS, "sleep 1")?;

        // Each step has its own timeout.
        (1..=JOBS.div_ceil(20)).try_for_each(|step| self.wait_for_successes(JOBS.min(20 * step)))
    }

    fn create_jobs(&self, mut numbers: Range<u64>, script: &str) -> Result<()> {
        numbers.try_for_each(|number| self.create(&job(&format!("good-{number}"), 1, requesting("2Mi", shell(script)))))
    }

    /// Runs pods whose init containers wait until all of them have started.
    fn run_gang(&self, peers: u64) -> Result<()> {
        let gate = json!({"configMap": {"name": "gate", "optional": true}});
        let mut pod = requesting("1536Ki", with_volume(shell("until test -e /volume/open; do sleep 1; done"), gate));
        pod["initContainers"] = pod["containers"].take();
        pod["initContainers"][0]["name"] = "barrier".into();
        pod["containers"] = shell("true")["containers"].take();
        self.create(&job("good-gang", peers, pod))?;

        self.until("all peers have started", || {
            self.check_no_shortage()?;
            Ok(self.waiting_peers()? == peers)
        })?;

        let metadata = json!({"name": "gate", "labels": {LABEL: "good"}});
        self.create(&json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": {"open": ""}}))?;
        self.wait_for_successes(peers)
    }

    /// Starts pods whose init containers never end, as if each waited for the last one.
    fn run_ring(&self) -> Result<()> {
        let labels = json!({LABEL: "good", "app": "ring"});
        let mut pod = shell("true");
        pod["initContainers"] = shell("sleep 10000")["containers"].take();
        pod["initContainers"][0]["name"] = "barrier".into();

        let template = json!({"metadata": {"labels": labels}, "spec": pod});
        let spec = json!({"replicas": RING_PODS, "selector": {"matchLabels": labels}, "template": template});
        self.create(&object("apps/v1", "Deployment", "good-ring", spec))?;
        self.until("all peers have started", || Ok(self.waiting_peers()? == RING_PODS))
    }

    fn waiting_peers(&self) -> Result<u64> {
        let is_waiting = |pod: &&Value| pod["status"]["initContainerStatuses"][0]["state"]["running"].is_object();
        Ok(self.good("Pod")?.iter().filter(is_waiting).count() as u64)
    }

    fn roll_out(&self) -> Result<()> {
        let labels = json!({LABEL: "good", "app": "web"});
        let template = |version: u64| {
            let pod = requesting("2Mi", shell(&format!("echo {version}; sleep 10000")));
            json!({"metadata": {"labels": labels}, "spec": pod})
        };
        let spec = json!({"replicas": 2, "selector": {"matchLabels": labels}, "template": template(1)});
        self.create(&object("apps/v1", "Deployment", "good-web", spec))?;

        let path = format!("{}/good-web", collection("Deployment"));
        for version in 1..=3 {
            let response = self.send("PATCH", &path, Some(&json!({"spec": {"template": template(version)}})))?;
            ensure!(response.code == 200, "PATCH {path}: {}", response.body);

            self.until("the rollout is complete", || {
                let deployment = self.get(&path)?;
                let status = &deployment["status"];
                let counts = ["replicas", "updatedReplicas", "readyReplicas"].map(|field| status[field].as_u64());
                Ok(status["observedGeneration"] == deployment["metadata"]["generation"] && counts == [Some(2); 3])
            })?;
        }
        Ok(())
    }

    fn run_exports(&self) -> Result<()> {
        self.create_jobs(0..EXPORTS, &format!("seq {EXPORT_LINES}"))?;
        self.wait_for_successes(EXPORTS)?;

        let pods = self.good("Pod")?;
        let names = pods.iter().filter_map(|pod| pod["metadata"]["name"].as_str());
        for name in names.filter(|name| *name != "ballast") {
            let log = self.send("GET", &format!("{PODS}/{name}/log"), None)?.body;
            let is_whole = log.lines().eq((1..=EXPORT_LINES).map(|number| number.to_string()));
            ensure!(is_whole, "the log of {name} has {} of {EXPORT_LINES} lines: {log:.80}", log.lines().count());
        }
        Ok(())
    }

    fn wait_for_successes(&self, count: u64) -> Result<()> {
        self.until("the Jobs make progress", || {
            let jobs = self.good("Job")?;
            let total = |field: &str| jobs.iter().filter_map(|job| job["status"][field].as_u64()).sum::<u64>();
            ensure!(total("failed") == 0, "the pod of a Job has failed");
            Ok(total("succeeded") >= count)
        })
    }

    fn check_no_shortage(&self) -> Result<()> {
        no_shortage(self.warnings()?.lines())
    }

    fn good(&self, kind: &str) -> Result<Vec<Value>> {
        self.list(kind, &format!("labelSelector={LABEL}%3Dgood"))
    }
}

fn no_shortage<'a>(mut warnings: impl Iterator<Item = &'a str>) -> Result<()> {
    ensure!(!warnings.any(|line| line.contains("low on")), "work that fits was refused");
    Ok(())
}

fn job(name: &str, pods: u64, mut pod: Value) -> Value {
    pod["restartPolicy"] = "Never".into();
    let template = json!({"metadata": {"labels": {LABEL: "good"}}, "spec": pod});
    object("batch/v1", "Job", name, json!({"completions": pods, "parallelism": pods, "template": template}))
}

fn object(api_version: &str, kind: &str, name: &str, spec: Value) -> Value {
    let mut object = workloads::object(api_version, kind, name, spec);
    object["metadata"]["labels"] = json!({LABEL: "good"});
    object
}

fn requesting(memory: &str, mut pod: Value) -> Value {
    pod["containers"][0]["resources"] = json!({"requests": {"memory": memory}});
    pod
}
