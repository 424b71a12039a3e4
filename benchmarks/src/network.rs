//! Benchmarks pod networking. All traffic stays on the loopback interface or in a network namespace.

#[path = "../../tests/guests/net-bench/src/client.rs"]
mod client;
pub(super) mod http;
mod idle;
#[cfg(target_os = "linux")]
pub(super) mod long_link;
mod readiness;
mod tcp;

use std::fs;
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use xtask::run::{line, target_dir, which};

use super::running_agent::{BenchAgent, PODS, pod};

/// Number of times that each side of a comparison is measured. The sides alternate.
const ROUNDS: usize = 5;
/// The port on which guests listen.
pub(super) const PORT: u16 = 8080;
/// Timeout for a server to start listening. It includes the compilation of its module.
const START_TIMEOUT: Duration = Duration::from_secs(60);
/// Polling interval while a server starts.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Runs the benchmarks and prints the tables of `docs/reference/performance.md`.
pub(super) fn measure(husk: &Path) -> Result<()> {
    tcp::measure(husk)?;
    http::measure(husk)?;
    idle::measure(husk)?;
    readiness::measure(husk)
}

pub(super) fn start_agent(husk: &Path) -> Result<BenchAgent> {
    let mut agent = BenchAgent::new(husk)?;
    agent.start()?;
    Ok(agent)
}

/// Returns a pod with the label `app: NAME`, a memory limit, and a CPU limit of all cores.
fn limited_pod(name: &str, command: &[&str]) -> Value {
    let mut pod = pod(name, command);
    pod["metadata"]["labels"] = json!({"app": name});
    let cores = thread::available_parallelism().map_or(1, usize::from);
    pod["spec"]["containers"][0]["resources"] = json!({
        "limits": {"cpu": cores.to_string(), "memory": "512Mi"},
        // Requests default to the limits, and only one such pod would fit on the node.
        "requests": {"cpu": "100m", "memory": "16Mi"},
    });
    pod
}

/// Returns a pod that runs the TCP server.
fn tcp_server_pod(name: &str) -> Value {
    limited_pod(name, &["net-bench", "server", &format!("0.0.0.0:{PORT}")])
}

/// Returns a pod that runs the `wasi:http` example.
fn http_server_pod(name: &str) -> Value {
    let mut pod = limited_pod(name, &["hello-http"]);
    pod["spec"]["containers"][0]["ports"] = json!([{"containerPort": PORT}]);
    pod
}

/// Creates a pod, waits until it listens on [`PORT`], and returns that address.
pub(super) fn start_pod(agent: &BenchAgent, pod: &Value) -> Result<SocketAddr> {
    let ip = create_running_pod(agent, pod)?;
    wait_for_listener((ip, PORT).into())
}

/// Creates a pod, waits until it is Running, and returns its address.
fn create_running_pod(agent: &BenchAgent, pod: &Value) -> Result<Ipv4Addr> {
    let name = pod["metadata"]["name"].as_str().context("the pod has no name")?;
    agent.request("POST", PODS, Some(pod))?;
    let started = Instant::now();
    agent.poll_until(POLL_INTERVAL, |agent| {
        let pod: Value = serde_json::from_str(&agent.request("GET", &format!("{PODS}/{name}"), None)?)?;
        let status = &pod["status"];
        ensure!(started.elapsed() < START_TIMEOUT, "pod {name} is not running: {status}");
        Ok(status["podIP"].as_str().filter(|_| status["phase"] == "Running").map(str::parse).transpose()?)
    })
}

/// Creates a Service for [`PORT`] of the pod with the same name, and returns its cluster address.
fn create_service(agent: &BenchAgent, name: &str, node_port: Option<u16>) -> Result<SocketAddr> {
    let kind = if node_port.is_some() { "NodePort" } else { "ClusterIP" };
    let spec = json!({"type": kind, "selector": {"app": name}, "ports": [{"port": PORT, "nodePort": node_port}]});
    let service = json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": name}, "spec": spec});
    let created = agent.request("POST", "/api/v1/namespaces/default/services", Some(&service))?;
    let created: Value = serde_json::from_str(&created)?;
    let ip = created["spec"]["clusterIP"].as_str().context("the Service has no cluster IP")?;
    Ok(SocketAddr::new(ip.parse()?, PORT))
}

/// Waits until an address accepts connections, and returns it.
fn wait_for_listener(address: SocketAddr) -> Result<SocketAddr> {
    let started = Instant::now();
    while let Err(error) = TcpStream::connect(address) {
        ensure!(started.elapsed() < START_TIMEOUT, "{address}: {error}; see the logs in {}", bench_dir().display());
        thread::sleep(POLL_INTERVAL);
    }
    Ok(address)
}

/// Returns a loopback address with a port that is not in use.
fn free_address() -> Result<SocketAddr> {
    Ok(TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?.local_addr()?)
}

/// Searches `PATH` and `/usr/sbin` for a program. If it is missing, prints the command that installs it.
fn find_tool(name: &str, install: &str) -> Option<PathBuf> {
    let found = which(name).or_else(|| Some(Path::new("/usr/sbin").join(name)).filter(|file| file.is_file()));
    if found.is_none() {
        println!("\n{name} is not on the PATH, so its measurements are skipped; install it with `{install}`");
    }
    found
}

fn bench_dir() -> PathBuf {
    target_dir().join("bench")
}

/// A server process that is killed on drop.
struct ServerProcess(Child);

impl ServerProcess {
    /// Starts a server with its output in `NAME.log`, and waits until it listens on `address`.
    fn start(name: &str, command: &mut Command, address: SocketAddr) -> Result<Self> {
        let log = fs::File::create(bench_dir().join(format!("{name}.log")))?;
        let child = command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log).spawn();
        let server = Self(child.with_context(|| line(command))?);
        wait_for_listener(address).with_context(|| line(command))?;
        Ok(server)
    }
}

impl Drop for ServerProcess {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Returns the median of values, which must not be empty.
fn median(values: &[f64]) -> f64 {
    let mut sorted = values.to_vec();
    sorted.sort_by(f64::total_cmp);
    sorted[sorted.len() / 2]
}

/// Returns the median of the ratios within each round, which is less sensitive to drift than the ratio of the medians.
fn median_ratio(values: &[f64], baseline: &[f64]) -> f64 {
    median(&values.iter().zip(baseline).map(|(value, baseline)| value / baseline).collect::<Vec<_>>())
}

/// Prints the header of a Markdown table.
pub(super) fn print_header(columns: &[&str]) {
    println!("\n| {} |\n|{}", columns.join(" | "), "---|".repeat(columns.len()));
}
