//! Time from a change of a pod's readiness to the change in routing.

use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, ensure};
use serde_json::json;

use super::{
    BenchAgent, PODS, START_TIMEOUT, client, create_service, median, print_header, start_agent, start_pod,
    tcp_server_pod,
};

/// The condition type of the pod's readiness gate.
const GATE: &str = "example.com/open";
/// Number of changes in each direction.
const CHANGES: usize = 25;
/// Pause between connection attempts.
const POLL_INTERVAL: Duration = Duration::from_micros(100);
/// Pause between changes. It is not a divisor of the agent's write interval, so changes fall on all phases of it.
const CHANGE_INTERVAL: Duration = Duration::from_millis(110);

/// Runs the benchmark and prints its table.
pub(super) fn measure(husk: &Path) -> Result<()> {
    let agent = start_agent(husk)?;
    let mut pod = tcp_server_pod("gated");
    pod["spec"]["readinessGates"] = json!([{"conditionType": GATE}]);
    start_pod(&agent, &pod)?;
    let port = (30000..32768).rev().find(|port| TcpListener::bind((Ipv4Addr::UNSPECIFIED, *port)).is_ok());
    let node_port = SocketAddr::from((Ipv4Addr::LOCALHOST, port.context("all node ports are in use")?));
    create_service(&agent, "gated", Some(node_port.port()))?;
    let mut changes = [("To Ready", true, Vec::new()), ("To not Ready", false, Vec::new())];
    for _ in 0..CHANGES {
        for (_, is_ready, times) in &mut changes {
            thread::sleep(CHANGE_INTERVAL);
            times.push(change_readiness(&agent, node_port, *is_ready)?);
        }
    }
    print_header(&["Change", "Routing, median, ms", "Routing, maximum, ms", "API response, median, ms"]);
    for (label, _, times) in changes {
        let (routing, response): (Vec<_>, Vec<_>) = times.into_iter().unzip();
        let max = routing.iter().copied().fold(0.0, f64::max);
        println!("| {label} | {:.1} | {max:.1} | {:.1} |", median(&routing), median(&response));
    }
    Ok(())
}

/// Sets the gate's condition. Returns the milliseconds from the start of the request until the node port reflects the
/// change, and until the API responds.
fn change_readiness(agent: &BenchAgent, node_port: SocketAddr, is_ready: bool) -> Result<(f64, f64)> {
    let is_routed = || client::connect(node_port).is_ok();
    ensure!(is_routed() != is_ready, "the routing of {node_port} changed before the pod's readiness did");
    let patch = json!({"status": {"conditions": [{"type": GATE, "status": if is_ready { "True" } else { "False" }}]}});
    let started = Instant::now();
    let elapsed_millis = || started.elapsed().as_secs_f64() * 1000.0;
    thread::scope(|scope| {
        let request = scope.spawn(|| {
            let path = format!("{PODS}/gated/status");
            let response =
                agent.request_with_type("PATCH", &path, Some(&patch), "application/strategic-merge-patch+json");
            response.map(|_| elapsed_millis())
        });
        while is_routed() != is_ready && started.elapsed() < START_TIMEOUT {
            thread::sleep(POLL_INTERVAL);
        }
        let routing = elapsed_millis();
        let response = request.join().map_err(|_| anyhow!("the thread of the API request panicked"))??;
        ensure!(started.elapsed() < START_TIMEOUT, "the routing of {node_port} did not follow the pod's readiness");
        Ok((routing, response))
    })
}
