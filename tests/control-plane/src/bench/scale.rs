//! Measures many agents against one control plane: joining, rollouts and reconnection.

use std::path::Path;
use std::process::Command;
use std::thread;
use std::time::{Duration, Instant};

use husk_control_plane::{Link, Options, Process};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::audit::{AuditLog, Requests};
use crate::cluster::{Cluster, PODS, pod_spec};

const DAEMON_SETS: &str = "/apis/apps/v1/namespaces/default/daemonsets";
const NODES: &str = "/api/v1/nodes";
const POLL_INTERVAL: Duration = Duration::from_millis(500);
const PHASE_TIMEOUT: Duration = Duration::from_mins(10);
const IDLE: Duration = Duration::from_secs(30);
/// The streams of a connected node: its lease, and watches of pods, the Node, Services and ConfigMaps.
const STREAMS_PER_NODE: usize = 5;

struct Fleet {
    agents: Vec<Process>,
    size: u32,
    audit: AuditLog,
    cluster: Cluster,
}

pub(crate) fn measure(husk: &Path, manifests: &Path, size: u32) {
    // The link needs two sockets for each agent.
    let maximum = getrlimit(Resource::Nofile).maximum;
    setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum }).expect("a higher limit on open files");
    let dir = TempDir::with_prefix("husk-fleet-").expect("a directory");
    eprintln!("scale: starting the control plane; logs are in {}", dir.path().display());
    let options = Options { apiserver_args: AuditLog::flags(dir.path()), ..Options::default() };
    let cluster = Cluster::start(manifests, Options { dir: Some(dir.path().into()), ..options });
    let link = Link::to(cluster.plane.port());
    let bootstrap = cluster.plane.bootstrap_kubeconfig_via(&link.server());
    let start = |cluster: &Cluster, name: &str| {
        cluster.agent(Command::new(husk), name, &bootstrap, &["--address", "127.0.0.1", "--node-ip", "127.0.0.1"])
    };
    // A temporary node compiles the workload into the shared cache.
    cluster.run_pod("seed", &mut start(&cluster, "seed"));
    cluster.plane.delete(&format!("{PODS}/seed?gracePeriodSeconds=0"));
    cluster.plane.delete(&format!("{NODES}/seed"));
    let mut fleet = Fleet { agents: Vec::new(), size, audit: AuditLog::open(dir.path()), cluster };

    println!(
        "\n| {size} agents | Time, s | Requests per node | Mean requests/s | Peak requests/s |\n|---|---|---|---|---|"
    );
    let join = |fleet: &mut Fleet| {
        fleet.agents = (1..=size).map(|number| start(&fleet.cluster, &format!("edge-{number}"))).collect();
    };
    fleet.phase("Start and join", join, |fleet, _| fleet.cluster.count_ready(NODES) == size);
    fleet.wait_until("untainted nodes", |fleet| !fleet.cluster.plane.get(NODES).to_string().contains("not-ready"));
    let create = |fleet: &mut Fleet| drop(fleet.cluster.plane.create(DAEMON_SETS, &daemon_set("1")));
    fleet.phase("Create a DaemonSet", create, |fleet, _| fleet.is_rolled_out());
    let update = |fleet: &mut Fleet| drop(fleet.cluster.plane.patch(&format!("{DAEMON_SETS}/idle"), &daemon_set("2")));
    fleet.phase("Update it, 25% at a time", update, |fleet, _| fleet.is_rolled_out());
    thread::sleep(IDLE / 3);
    fleet.phase("Idle", |_| thread::sleep(IDLE), |_, _| true);

    let pods = fleet.containers();
    let reset = |_: &mut Fleet| {
        link.cut();
        link.restore();
    };
    fleet.phase("Reconnect after a reset of all connections", reset, Fleet::has_recovered);
    link.cut();
    fleet.wait_until("the outage to be noticed", |fleet| {
        fleet.daemon_set()["status"]["numberReady"] == 0 && fleet.cluster.count_ready(NODES) == 0
    });
    fleet.phase("Reconnect after all nodes became `NotReady`", |_| link.restore(), Fleet::has_recovered);
    assert_eq!(fleet.containers(), pods, "a pod was replaced or restarted during the outages");
}

impl Fleet {
    /// Runs `action`, waits until the phase `is_done`, and prints a row of the table.
    fn phase(&mut self, name: &str, action: impl FnOnce(&mut Self), is_done: impl Fn(&Self, &Requests) -> bool) {
        self.audit.read(&mut Requests::default());
        let (started, mut requests) = (Instant::now(), Requests::default());
        action(self);
        self.wait_until(name, |fleet| {
            fleet.audit.read(&mut requests);
            is_done(fleet, &requests)
        });
        let seconds = started.elapsed().as_secs_f64();
        self.audit.read(&mut requests);
        let (total, peak) = (f64::from(requests.total()), requests.peak());
        println!("| {name} | {seconds:.1} | {:.1} | {:.0} | {peak} |", total / f64::from(self.size), total / seconds);
    }

    fn wait_until(&mut self, what: &str, mut is_done: impl FnMut(&mut Self) -> bool) {
        let deadline = Instant::now() + PHASE_TIMEOUT;
        while !is_done(self) {
            assert!(Instant::now() < deadline, "timed out: {what}");
            self.agents.iter_mut().for_each(Process::assert_running);
            thread::sleep(POLL_INTERVAL);
        }
    }

    fn daemon_set(&self) -> Value {
        self.cluster.plane.get(&format!("{DAEMON_SETS}/idle"))
    }

    /// Returns whether `kubectl rollout status` would succeed, with a pod on every node.
    fn is_rolled_out(&self) -> bool {
        let set = self.daemon_set();
        let counts = ["updatedNumberScheduled", "numberAvailable"];
        set["status"]["observedGeneration"] == set["metadata"]["generation"]
            && counts.iter().all(|count| set["status"][count] == self.size)
    }

    /// Returns whether every node has renewed its lease and watches again, and all nodes and pods are ready.
    fn has_recovered(&self, requests: &Requests) -> bool {
        requests.streams.len() == STREAMS_PER_NODE * self.agents.len()
            && self.is_rolled_out()
            && self.cluster.count_ready(NODES) == self.size
    }

    /// Returns the uid of each pod, and the state and the restart count of its container.
    fn containers(&self) -> Vec<[Value; 3]> {
        let fields = ["/metadata/uid", "/status/containerStatuses/0/state", "/status/containerStatuses/0/restartCount"];
        let list = self.cluster.plane.get(PODS);
        let pods = list["items"].as_array().into_iter().flatten();
        pods.map(|pod| fields.map(|field| pod.pointer(field).cloned().unwrap_or_default())).collect()
    }
}

fn daemon_set(version: &str) -> Value {
    json!({
        "metadata": {"name": "idle"},
        "spec": {
            "selector": {"matchLabels": {"app": "idle"}},
            "updateStrategy": {"rollingUpdate": {"maxUnavailable": "25%"}},
            "template": {"metadata": {"labels": {"app": "idle", "version": version}}, "spec": pod_spec()},
        },
    })
}
