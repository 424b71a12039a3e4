//! Memory per idle connection.

use std::io::{self, BufRead, BufReader, ErrorKind, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use super::{BenchAgent, START_TIMEOUT, client, http_server_pod, print_header, start_agent, start_pod, tcp_server_pod};

/// Number of idle connections.
const CONNECTIONS: usize = 1000;
/// Polling interval for the agent's metrics.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Runs the benchmark and prints its table.
pub(super) fn measure(husk: &Path) -> Result<()> {
    print_header(&["Server", "Agent's PSS, KiB per connection", "Charged to the container, KiB per connection"]);
    measure_server(husk, "Socket guest", &tcp_server_pod("idle"), client::connect)?;
    measure_server(husk, "`wasi:http`", &http_server_pod("idle"), connect_http)
}

/// Measures one server in a new agent, whose heap has no free memory from earlier connections.
fn measure_server(
    husk: &Path,
    label: &str,
    pod: &Value,
    connect: fn(SocketAddr) -> io::Result<TcpStream>,
) -> Result<()> {
    let agent = start_agent(husk)?;
    let server = start_pod(&agent, pod)?;
    // The first connection pages in code, which is not a cost per connection.
    let _first = connect(server)?;
    let (pss_before, charged_before) = memory_kib(&agent)?;
    let streams = (1..=CONNECTIONS).map(|n| connect(server).with_context(|| format!("{label}: connection {n}")));
    let streams = streams.collect::<Result<Vec<_>>>()?;
    let (pss, charged) = memory_kib(&agent)?;
    for stream in streams {
        stream.set_nonblocking(true)?;
        let is_open = stream.peek(&mut [0]).is_err_and(|error| error.kind() == ErrorKind::WouldBlock);
        ensure!(is_open, "{label}: the server closed an idle connection before memory was sampled");
    }
    let count = CONNECTIONS as f64;
    println!("| {label} | {:.1} | {:.1} |", (pss - pss_before) / count, (charged - charged_before) / count);
    Ok(())
}

/// Opens a keep-alive connection and completes one request.
fn connect_http(server: SocketAddr) -> io::Result<TcpStream> {
    let mut stream = TcpStream::connect(server)?;
    stream.set_read_timeout(Some(START_TIMEOUT))?;
    stream.write_all(b"GET / HTTP/1.1\r\nHost: bench\r\n\r\n")?;
    let (mut reader, mut response) = (BufReader::new(&stream), String::new());
    while !response.ends_with("\r\n0\r\n\r\n") {
        if reader.read_line(&mut response)? == 0 || !response.starts_with("HTTP/1.1 200") {
            return Err(io::Error::other(format!("expected a chunked 200 response, received {response:?}")));
        }
    }
    Ok(stream)
}

/// Waits for the agent's next usage sample, which is due every 10 s. Returns the agent's proportional set size and the
/// working set of its only container.
fn memory_kib(agent: &BenchAgent) -> Result<(f64, f64)> {
    // The node's CPU time differs in every sample.
    let sample_id = |metrics: &str| metric(metrics, "node_cpu_usage_seconds_total").map(f64::to_bits);
    let stale = sample_id(&agent.request("GET", "/metrics", None)?);
    let metrics = agent.poll_until(POLL_INTERVAL, |agent| {
        Ok(Some(agent.request("GET", "/metrics", None)?).filter(|metrics| sample_id(metrics) != stale))
    })?;
    let bytes = metric(&metrics, "container_memory_working_set_bytes").context("/metrics lists no container")?;
    Ok((agent.proc_value("smaps_rollup", "Pss")? as f64, bytes / 1024.0))
}

/// Returns the first value of a metric in Prometheus text.
fn metric(metrics: &str, name: &str) -> Option<f64> {
    metrics.lines().find_map(|line| line.strip_prefix(name)?.rsplit(' ').next()?.parse().ok())
}
