//! Measures the traffic of idle nodes, a crashing pod and a rollout, side by side.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};
use std::{fs, thread};

use husk_control_plane::{Options, Process, wait_for};
use serde_json::{Value, json};

use crate::cluster::{Cluster, PODS, pod_spec};
use crate::rollout;
use crate::uplink::{self, SERVER, Uplink};

/// The name and the flags of each node. The relay listens on its default port.
const NODES: [(&str, &[&str]); 8] = [
    ("default", &[]),
    ("metered", &["--metered"]),
    ("metered-relay", &["--metered", "--relay", "192.0.2.1:10270"]),
    ("long-lease", &["--metered"]),
    ("crashing", &["--metered"]),
    ("rollout", &["--metered"]),
    ("rollout-token", &["--metered"]),
    ("rollout-trial", &["--metered"]),
];
/// Positions in [`NODES`]. The nodes before `CRASHING` are idle.
const METERED: usize = 1;
const LONG_LEASE: usize = 3;
const CRASHING: usize = 4;
const ROLLOUTS: [usize; 3] = [5, 6, 7];
/// Time in which a new version becomes ready, and the time in which its trial then ends. Both are multiples of the lease
/// interval, so that the idle node that is subtracted has as many renewals.
const ROLLOUT_PHASES: [Duration; 2] = [Duration::from_millis(30_600), Duration::from_millis(61_200)];
/// Time for the traffic of a start to end. It is shorter than a metered node's lease interval.
const SETTLE: Duration = Duration::from_secs(20);
/// Time for all watches to resume, which exceeds their longest back-off.
const RECONNECT: Duration = Duration::from_secs(40);
const MONTH: Duration = Duration::from_hours(30 * 24);

/// The bytes that each node has sent and received.
type Counts = [[f64; 2]; NODES.len()];

pub(crate) fn measure(husk: &Path, manifests: &Path, window: Duration) {
    uplink::isolate();
    eprintln!("traffic: starting two control planes and {} agents", NODES.len());
    let options = Options { apiserver_args: vec!["--bind-address=0.0.0.0".into()], ..Options::default() };
    let cluster = Cluster::start(manifests, options.clone());
    let _relay = start_relay(&cluster, husk);
    let _registry = rollout::publish(&cluster, husk);

    // This is the manual's set-up for 30 MB a month.
    let controller_args = vec!["--node-monitor-grace-period=6m".into()];
    let patient = Cluster::start(manifests, Options { controller_args, scheduler: false, ..options });
    patient.configure(json!({"cluster": {"leaseInterval": "5m"}}));

    let cluster_of = |node| if node == LONG_LEASE { &patient } else { &cluster };
    let bootstraps = [&cluster, &patient].map(bootstrap_kubeconfig);
    let uplinks: [Uplink; NODES.len()] = std::array::from_fn(|number| Uplink::new(number, cluster.plane.dir()));
    let start_agent = |node: usize| {
        let (name, flags) = NODES[node];
        cluster_of(node).agent(uplinks[node].enter(husk), name, &bootstraps[usize::from(node == LONG_LEASE)], flags)
    };

    let mut agents: Vec<Process> = (0..NODES.len()).map(start_agent).collect();
    agents.iter_mut().enumerate().for_each(|(node, agent)| cluster_of(node).run_pod(NODES[node].0, agent));
    ROLLOUTS.iter().for_each(|node| rollout::deploy(&cluster, NODES[*node].0, 1));
    start_crash_loop(&cluster);
    thread::sleep(SETTLE);
    let relayed = cluster.plane.get("/api/v1/nodes/metered-relay");
    assert_eq!(relayed["status"]["addresses"][0]["address"], SERVER, "the node has no tunnel to the relay");

    eprintln!("traffic: counting for {} minutes; logs are in {}", window.as_secs() / 60, cluster.plane.dir().display());
    let idle_pod = |node: usize| cluster_of(node).plane.get(&format!("{PODS}/{}", NODES[node].0));
    let pods = Vec::from_iter((0..NODES.len()).map(idle_pod));
    let started = Instant::now();
    let idle = count(&uplinks, window, || measure_rollouts(&cluster, &uplinks));
    let window = started.elapsed();
    // A node that misses its heartbeats would be cheap, but the control plane would then mark its pod as not ready.
    assert_eq!(Vec::from_iter((0..NODES.len()).map(idle_pod)), pods, "the pods changed during the measurement");

    // A reconnection lists and watches everything again, so it bounds the cost of watches that outlast the window.
    let reconnection = count(&uplinks, Duration::ZERO, || {
        for plane in [&patient.plane, &cluster.plane] {
            plane.stop_apiserver();
            plane.start_apiserver();
        }
        thread::sleep(RECONNECT);
    });
    let restart = count(&uplinks, SETTLE, || {
        agents.clear();
        agents = (0..CRASHING).map(start_agent).collect();
    });
    agents.iter_mut().for_each(Process::assert_running);

    print_rates(window, [idle, reconnection, restart]);
}

fn print_rates(window: Duration, counts @ [idle, ..]: [Counts; 3]) {
    let hours = window.as_secs_f64() / 3600.0;
    let monthly = |kilobytes: f64| kilobytes / 1e3 / window.div_duration_f64(MONTH);

    println!("\n| Node | Sent, kB/h | Received, kB/h | MB per 30 days | Reconnection, kB | Restart of the agent, kB |");
    println!("|---|---|---|---|---|---|");
    for (node, (name, _)) in NODES.iter().enumerate().take(CRASHING) {
        let [total, reconnection, restart] = counts.map(|counts| kilobytes(&counts, node));
        let [sent, received] = idle[node].map(|bytes| bytes / 1e3 / hours);
        println!("| {name} | {sent:.1} | {received:.1} | {:.0} | {reconnection:.0} | {restart:.0} |", monthly(total));
    }

    let crashes = monthly(kilobytes(&idle, CRASHING) - kilobytes(&idle, METERED));
    println!(
        "\nA crashing pod adds {crashes:.0} MB per 30 days to a metered node. Its status has a cycle of 15 minutes."
    );
}

/// Prints the traffic with the API server and the registry that a new version adds to that of an idle node.
fn measure_rollouts(cluster: &Cluster, uplinks: &[Uplink; NODES.len()]) {
    // The trial of the first version must be over.
    thread::sleep(SETTLE);
    let deploy = || ROLLOUTS.iter().for_each(|node| rollout::deploy(cluster, NODES[*node].0, 2));
    let phases = [count(uplinks, ROLLOUT_PHASES[0], deploy), count(uplinks, ROLLOUT_PHASES[1], || {})];

    println!("\n| One-line change, metered | First 30 s, kB | Total, kB |\n|---|---|---|");
    for node in ROLLOUTS {
        let [ready, trial] = phases.map(|counts| kilobytes(&counts, node) - kilobytes(&counts, METERED));
        println!("| {} | {ready:.1} | {:.1} |", NODES[node].0, ready + trial);
    }
}

/// Creates a pod that fails after two seconds, and waits for the restarts that every node reports at once.
fn start_crash_loop(cluster: &Cluster) {
    let mut spec = pod_spec();
    spec["nodeName"] = NODES[CRASHING].0.into();
    spec["containers"][0]["command"] = json!(["sh", "-c", "sleep 2; exit 1"]);
    cluster.plane.create(PODS, &json!({"metadata": {"name": "crash-loop"}, "spec": spec}));

    wait_for("the third restart", || {
        let pod = cluster.plane.get(&format!("{PODS}/crash-loop"));
        pod["status"]["containerStatuses"][0]["restartCount"].as_u64().filter(|count| *count >= 3)
    });
}

/// Returns the bytes that each device sends and receives during `activity`, but at least for `duration`.
fn count(uplinks: &[Uplink; NODES.len()], duration: Duration, activity: impl FnOnce()) -> Counts {
    let before = uplinks.each_ref().map(Uplink::bytes);
    let started = Instant::now();
    activity();
    thread::sleep(duration.saturating_sub(started.elapsed()));

    let after = uplinks.each_ref().map(Uplink::bytes);
    std::array::from_fn(|device| [0, 1].map(|direction| after[device][direction] - before[device][direction]))
}

fn kilobytes(counts: &Counts, node: usize) -> f64 {
    counts[node].iter().sum::<f64>() / 1e3
}

/// Writes a bootstrap kubeconfig for [`SERVER`], an address that the API server's certificate does not name.
fn bootstrap_kubeconfig(cluster: &Cluster) -> PathBuf {
    let path = cluster.plane.bootstrap_kubeconfig_via(&format!("https://{SERVER}:{}", cluster.plane.port()));
    let mut kubeconfig: Value = serde_json::from_slice(&fs::read(&path).expect("a file")).expect("JSON");
    kubeconfig["clusters"][0]["cluster"]["tls-server-name"] = "localhost".into();
    fs::write(&path, kubeconfig.to_string()).expect("the directory is writable");
    path
}

fn start_relay(cluster: &Cluster, husk: &Path) -> Process {
    let (dir, issued) = (cluster.plane.dir(), cluster.plane.authority().issue_for(&[SERVER], "relay", &[], None));
    fs::write(dir.join("relay.crt"), issued.certificate).expect("the directory is writable");
    fs::write(dir.join("relay.key"), issued.key).expect("the directory is writable");
    let mut relay = Command::new(husk);
    relay.args(["relay", "--advertise-address", SERVER]);
    for (flag, name) in [
        ("--client-ca-file", "ca.crt"),
        ("--tls-cert-file", "relay.crt"),
        ("--tls-private-key-file", "relay.key"),
        ("--data-dir", "relay"),
    ] {
        relay.arg(flag).arg(dir.join(name));
    }
    Process::spawn(relay, &dir.join("relay.log"))
}
