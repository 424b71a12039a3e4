//! Request rate of a `wasi:http` server container, compared with `wasmtime serve`.

use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, bail};
use serde_json::json;
use xtask::guests;
use xtask::run::output;

use super::{
    ROUNDS, ServerProcess, find_tool, free_address, http_server_pod, median, median_ratio, print_header, start_agent,
    start_pod,
};
use crate::running_agent::BenchAgent;
use crate::tools::{installed_wasmtime, wasmtime};

/// Numbers of requests that one instance handles. The first is the default of both servers.
const REQUESTS_PER_INSTANCE: [u32; 2] = [1, 128];

/// Runs the benchmark and prints its table.
pub(crate) fn measure(husk: &Path) -> Result<()> {
    let Some(wrk) = find_tool("wrk", "apt-get install wrk") else { return Ok(()) };
    let wasmtime = wasmtime()?;
    let version = output(Command::new(&wasmtime).arg("--version"))?;
    let agent = start_agent(husk)?;
    print_header(&["Requests per instance", "Husk, requests/s", &format!("{version}, requests/s"), "Ratio"]);
    for count in REQUESTS_PER_INSTANCE {
        let container = start_server(&agent, count)?;
        let (_server, address) = start_wasmtime(&wasmtime, count)?;
        let (mut rates, mut baseline_rates) = (Vec::new(), Vec::new());
        for _ in 0..ROUNDS {
            rates.push(request_rate(&wrk, container).context("wrk against Husk")?);
            baseline_rates.push(request_rate(&wrk, address).context("wrk against wasmtime serve")?);
        }
        let ratio = median_ratio(&rates, &baseline_rates);
        println!("| {count} | {:.0} | {:.0} | {ratio:.2} |", median(&rates), median(&baseline_rates));
    }
    Ok(())
}

/// The throughput of an agent with reused instances.
pub(crate) struct Throughput {
    pub(crate) requests_per_second: f64,
    /// The ratio to `wasmtime serve`, if that is installed.
    pub(crate) ratio: Option<f64>,
}

/// Measures several agents in alternating rounds. The result is empty without wrk.
pub(crate) fn compare_with_reuse(agents: &[BenchAgent]) -> Result<Vec<Throughput>> {
    let Some(wrk) = find_tool("wrk", "apt-get install wrk") else { return Ok(Vec::new()) };
    let [_, count] = REQUESTS_PER_INSTANCE;
    let peer = installed_wasmtime().map(|wasmtime| start_wasmtime(&wasmtime, count)).transpose()?;
    let mut servers = agents.iter().map(|agent| start_server(agent, count)).collect::<Result<Vec<_>>>()?;
    servers.extend(peer.as_ref().map(|(_, address)| *address));

    let mut rates = vec![Vec::new(); servers.len()];
    for _ in 0..ROUNDS {
        for (server, rates) in servers.iter().zip(&mut rates) {
            rates.push(request_rate(&wrk, *server)?);
        }
    }

    let (own, peer_rates) = rates.split_at(agents.len());
    let results = own.iter().map(|rates| Throughput {
        requests_per_second: median(rates),
        ratio: peer_rates.first().map(|peer| median_ratio(rates, peer)),
    });
    Ok(results.collect())
}

fn start_server(agent: &BenchAgent, requests_per_instance: u32) -> Result<SocketAddr> {
    let mut pod = http_server_pod(&format!("hello-{requests_per_instance}"));
    pod["metadata"]["annotations"] = json!({"husk.dev/http-requests-per-instance": requests_per_instance.to_string()});
    start_pod(agent, &pod)
}

/// Starts `wasmtime serve` with the example component, and returns the process and its address.
fn start_wasmtime(wasmtime: &Path, requests_per_instance: u32) -> Result<(ServerProcess, SocketAddr)> {
    let address = free_address()?;
    let mut command = Command::new(wasmtime);
    // Rust's standard library imports `wasi:cli`.
    command.args(["serve", "-S", "cli", "--addr", &address.to_string()]);
    command.args(["--max-instance-reuse-count", &requests_per_instance.to_string()]);
    command.arg(guests::dir().join("hello-http.wasm"));
    Ok((ServerProcess::start("wasmtime", &mut command, address)?, address))
}

/// Runs wrk and returns the requests per second.
fn request_rate(wrk: &Path, server: SocketAddr) -> Result<f64> {
    let options = ["--threads", "1", "--connections", "32", "--duration", "2s"];
    parse_report(&output(Command::new(wrk).args(options).arg(format!("http://{server}/")))?)
}

/// Returns the requests per second in a report of wrk. Fails if any request did.
fn parse_report(report: &str) -> Result<f64> {
    if let Some(failures) = report.lines().find(|line| line.contains("Non-2xx") || line.contains("Socket errors")) {
        bail!("requests failed: {}", failures.trim());
    }
    let rate = report.lines().find_map(|line| line.strip_prefix("Requests/sec:")?.trim().parse().ok());
    rate.filter(|rate| *rate > 0.0).with_context(|| format!("no request was completed: {report}"))
}

#[cfg(test)]
mod tests {
    use super::parse_report;

    #[test]
    fn failed_requests_invalidate_a_report() {
        let rate = "Requests/sec:   1234.50\n";
        assert_eq!(parse_report(rate).ok(), Some(1234.5));
        assert!(parse_report(&format!("  Non-2xx or 3xx responses: 3\n{rate}")).is_err());
        assert!(parse_report(&format!("  Socket errors: connect 0, read 2, write 0, timeout 0\n{rate}")).is_err());
        assert!(parse_report("Requests/sec:      0.00\n").is_err());
    }
}
