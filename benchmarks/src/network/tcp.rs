//! TCP throughput and latency on each route to one guest server.

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result};
use serde_json::json;

use super::{
    BenchAgent, PORT, ROUNDS, START_TIMEOUT, ServerProcess, bench_dir, client, create_running_pod, create_service,
    find_tool, free_address, limited_pod, median, median_ratio, print_header, start_pod, tcp_server_pod,
    wait_for_listener,
};

/// The tests of the client, with their column titles.
const TESTS: [(&str, &str); 4] = [
    ("upload", "To the server, MB/s"),
    ("download", "From the server, MB/s"),
    ("round-trip", "Round trip, µs"),
    ("connect", "New connection, µs"),
];

/// Values of `husk.guestSocketBuffer`, where `None` is the default.
const SOCKET_BUFFERS: [Option<&str>; 2] = [None, Some("256Ki")];

/// Name of the route that the others are compared with.
const BASELINE: &str = "haproxy";

/// A client and the address at which it reaches the server.
pub(super) struct Route {
    pub(super) name: &'static str,
    /// The control address of a guest client, or `None` for the native client.
    guest: Option<SocketAddr>,
    server: SocketAddr,
    /// The results of each test, by round.
    pub(super) results: [Vec<f64>; TESTS.len()],
}

impl Route {
    pub(super) fn new(name: &'static str, guest: Option<SocketAddr>, server: SocketAddr) -> Self {
        Self { name, guest, server, results: Default::default() }
    }

    pub(super) fn client_name(&self) -> &'static str {
        if self.guest.is_some() { "Guest" } else { "Native" }
    }

    pub(super) fn run_test(&self, test: &str) -> Result<f64> {
        let Some(guest) = self.guest else { return Ok(client::run_test(test, self.server)?) };
        let mut control = TcpStream::connect(guest)?;
        control.set_read_timeout(Some(START_TIMEOUT))?;
        control.write_all(format!("{test} {}\n", self.server).as_bytes())?;
        let mut response = String::new();
        BufReader::new(control).read_line(&mut response)?;
        response.trim().parse().ok().with_context(|| format!("the guest reported {:?}", response.trim()))
    }
}

/// Runs the benchmark and prints its table.
pub(super) fn measure(husk: &Path) -> Result<()> {
    let haproxy = find_tool("haproxy", "apt-get install haproxy");
    print_header(&[&["Buffer", "Client", "Route"][..], &TESTS.map(|(_, title)| title)].concat());
    for buffer in SOCKET_BUFFERS {
        let mut agent = BenchAgent::new(husk)?;
        if let Some(buffer) = buffer {
            agent.configure("guestSocketBuffer", buffer);
        }
        agent.start()?;
        print_rows(buffer.unwrap_or("Default"), &measure_routes(&agent, haproxy.as_deref())?);
    }
    Ok(())
}

/// Starts the server and the clients, and returns the routes with their results.
fn measure_routes(agent: &BenchAgent, haproxy: Option<&Path>) -> Result<Vec<Route>> {
    let cluster_ip = create_service(agent, "server", None)?;
    let host_port = free_address()?;
    let mut pod = tcp_server_pod("server");
    pod["spec"]["containers"][0]["ports"] =
        json!([{"containerPort": PORT, "hostIP": host_port.ip(), "hostPort": host_port.port()}]);
    let server = start_pod(agent, &pod)?;
    let guest = start_pod(agent, &limited_pod("client", &["net-bench", "client", &format!("0.0.0.0:{PORT}")]))?;
    let mut routes = vec![
        Route::new("Pod address", None, server),
        Route::new("`hostPort`", None, host_port),
        Route::new("Pod address", Some(guest), server),
        Route::new("ClusterIP", Some(guest), cluster_ip),
    ];
    let haproxy = haproxy.map(|haproxy| start_haproxy(haproxy, server)).transpose()?;
    if let Some((_, proxy)) = haproxy {
        routes.insert(2, Route::new(BASELINE, None, proxy));
        routes.push(Route::new(BASELINE, Some(start_host_network_client(agent)?), proxy));
    }
    for _ in 0..ROUNDS {
        for (index, (test, _)) in TESTS.iter().enumerate() {
            for route in &mut routes {
                let result = route.run_test(test);
                let result = result.with_context(|| format!("{test}, {} client, {}", route.client_name(), route.name));
                route.results[index].push(result?);
            }
        }
    }
    Ok(routes)
}

/// Starts a guest client that can reach haproxy on the node's loopback interface, and returns its control address.
fn start_host_network_client(agent: &BenchAgent) -> Result<SocketAddr> {
    let control = free_address()?;
    let mut pod = limited_pod("host-client", &["net-bench", "client", &control.to_string()]);
    pod["spec"]["hostNetwork"] = true.into();
    create_running_pod(agent, &pod)?;
    wait_for_listener(control)
}

/// Starts haproxy in TCP mode in front of a server, and returns the process and its address.
fn start_haproxy(haproxy: &Path, server: SocketAddr) -> Result<(ServerProcess, SocketAddr)> {
    let (address, config) = (free_address()?, bench_dir().join("haproxy.cfg"));
    let text = format!(
        "\
global
  maxconn 256
listen bench
  mode tcp
  option splice-auto
  timeout connect 10s
  timeout client 60s
  timeout server 60s
  bind {address}
  server guest {server}
"
    );
    fs::write(&config, text)?;
    Ok((ServerProcess::start("haproxy", Command::new(haproxy).args(["-db", "-f"]).arg(config), address)?, address))
}

fn print_rows(buffer: &str, routes: &[Route]) {
    for route in routes {
        let baseline = routes.iter().find(|other| {
            route.name != BASELINE && other.name == BASELINE && other.client_name() == route.client_name()
        });
        print!("| {buffer} | {} | {} |", route.client_name(), route.name);
        for (index, results) in route.results.iter().enumerate() {
            let ratio = baseline.map(|baseline| format!(" ({:.2})", median_ratio(results, &baseline.results[index])));
            print!(" {:.0}{} |", median(results), ratio.unwrap_or_default());
        }
        println!();
    }
}
