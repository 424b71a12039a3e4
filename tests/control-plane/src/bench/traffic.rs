//! Measures the traffic of idle nodes, side by side.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;
use std::{fs, thread};

use husk_control_plane::{Options, Process};
use serde_json::Value;

use crate::cluster::{Cluster, PODS};
use crate::uplink::{self, SERVER, Uplink};

/// The name and the flags of each node. The relay listens on its default port.
const NODES: [(&str, &[&str]); 3] =
    [("default", &[]), ("metered", &["--metered"]), ("metered-relay", &["--metered", "--relay", "192.0.2.1:10270"])];
/// Time for the traffic of a start to end. It is shorter than a metered node's lease interval.
const SETTLE: Duration = Duration::from_secs(20);
/// Time for all watches to resume, which exceeds their longest back-off.
const RECONNECT: Duration = Duration::from_secs(40);
const MONTH: Duration = Duration::from_hours(30 * 24);

pub(crate) fn measure(husk: &Path, manifests: &Path, window: Duration) {
    uplink::isolate();
    eprintln!("traffic: starting the control plane and {} agents", NODES.len());
    let options = Options { apiserver_args: vec!["--bind-address=0.0.0.0".into()], ..Options::default() };
    let cluster = Cluster::start(manifests, options);
    let (bootstrap, _relay) = (bootstrap_kubeconfig(&cluster), start_relay(&cluster, husk));
    let uplinks: [Uplink; 3] = std::array::from_fn(|number| Uplink::new(number, cluster.plane.dir()));
    let start_agents = || -> Vec<Process> {
        let nodes = NODES.iter().zip(&uplinks);
        nodes.map(|((name, flags), uplink)| cluster.agent(uplink.enter(husk), name, &bootstrap, flags)).collect()
    };

    let mut agents = start_agents();
    NODES.iter().zip(&mut agents).for_each(|((name, _), agent)| cluster.run_pod(name, agent));
    thread::sleep(SETTLE);
    let relayed = cluster.plane.get("/api/v1/nodes/metered-relay");
    assert_eq!(relayed["status"]["addresses"][0]["address"], SERVER, "the node has no tunnel to the relay");
    eprintln!("traffic: counting for {} minutes; logs are in {}", window.as_secs() / 60, cluster.plane.dir().display());
    let pods = cluster.plane.get(PODS)["items"].take();
    let idle = count(&uplinks, || thread::sleep(window));
    // A node that misses its heartbeats would be cheap, but the control plane would then mark its pod as not ready.
    assert_eq!(cluster.plane.get(PODS)["items"], pods, "the pods changed during the measurement");

    // A reconnection lists and watches everything again, so it bounds the cost of watches that outlast the window.
    let reconnection = count(&uplinks, || {
        cluster.plane.stop_apiserver();
        cluster.plane.start_apiserver();
        thread::sleep(RECONNECT);
    });
    let restart = count(&uplinks, || {
        agents.clear();
        agents = start_agents();
        thread::sleep(SETTLE);
    });
    agents.iter_mut().for_each(Process::assert_running);

    println!("\n| Node | Sent, kB/h | Received, kB/h | MB per 30 days | Reconnection, kB | Restart of the agent, kB |");
    println!("|---|---|---|---|---|---|");
    let (hours, months) = (window.as_secs_f64() / 3600.0, window.div_duration_f64(MONTH));
    for (node, (name, _)) in NODES.iter().enumerate() {
        let [total, reconnection, restart] =
            [idle, reconnection, restart].map(|bytes| bytes[node].iter().sum::<f64>() / 1e3);
        let ([sent, received], monthly) = (idle[node].map(|bytes| bytes / 1e3 / hours), total / 1e3 / months);
        println!("| {name} | {sent:.1} | {received:.1} | {monthly:.0} | {reconnection:.0} | {restart:.0} |");
    }
}

/// Returns the bytes that each device sends and receives during `activity`.
fn count(uplinks: &[Uplink; 3], activity: impl FnOnce()) -> [[f64; 2]; 3] {
    let before = uplinks.each_ref().map(Uplink::bytes);
    activity();
    let after = uplinks.each_ref().map(Uplink::bytes);
    [0, 1, 2].map(|device| [0, 1].map(|direction| after[device][direction] - before[device][direction]))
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
