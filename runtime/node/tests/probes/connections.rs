//! Probes must not leak file descriptors, tasks or threads (PROBE-14).

use std::net::SocketAddr;
use std::time::Duration;

use husk_test_support::async_wait::until_true;
use husk_test_support::ports;
use husk_test_support::probe_servers::{HealthService, Protocol, Server};
use tokio::runtime::Handle;

use crate::probes::node::Node;

/// Process resources that grow if something leaks.
#[derive(Clone, Copy, Debug)]
struct ResourceCounts {
    files: usize,
    tasks: usize,
    threads: usize,
}

impl ResourceCounts {
    fn now() -> Self {
        let count = |dir: &str| std::fs::read_dir(dir).expect("readable").count();
        let tasks = Handle::current().metrics().num_alive_tasks();
        Self { files: count("/proc/self/fd"), tasks, threads: count("/proc/self/task") }
    }

    fn fits_in(self, before: Self) -> bool {
        self.files <= before.files && self.tasks <= before.tasks && self.threads <= before.threads
    }
}

// spec: PROBE-14
#[test]
fn nothing_is_left_of_hundreds_of_probes() {
    // Other tests in this process would affect the counts, so rerun this test alone in a child process.
    let this = "probes::connections::nothing_is_left_of_hundreds_of_probes";
    if std::env::var_os("ALONE").is_none() {
        let alone = std::process::Command::new(std::env::current_exe().expect("tests have a path"))
            .args([this, "--exact"])
            .env("ALONE", "1")
            .output()
            .expect("it starts");
        let stdout = String::from_utf8_lossy(&alone.stdout);
        assert!(alone.status.success() && stdout.contains("1 passed"), "{stdout}");
        return;
    }
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build();
    runtime.expect("a runtime").block_on(probe_and_count());
}

async fn probe_and_count() {
    let (plain, http2) = (Server::start(Protocol::Http1).await, Server::start(Protocol::Http2).await);
    let secure = Server::start(Protocol::Tls(&["h2"])).await;
    let mut node = Node::start();
    let grpc = ports::reserve();
    let actions = [
        plain.get("/200", ""),
        plain.get("/500", ""),
        plain.get("/to/302//200", ""),
        http2.get("/200", ", protocol: HTTP2"),
        secure.get("/200", ", scheme: HTTPS"),
        plain.get("/200", ", scheme: HTTPS"),
        format!("tcpSocket: {{host: 127.0.0.1, port: {}}}", plain.address.port()),
        format!("tcpSocket: {{host: 127.0.0.1, port: {}}}", ports::reserve()),
        format!("httpGet: {{host: localhost, port: {}}}", ports::reserve()),
        format!("grpc: {{port: {grpc}}}"),
        format!("grpc: {{port: {grpc}, service: missing}}"),
        format!("grpc: {{port: {}}}", ports::reserve()),
        "exec: {command: [sleeper]}".into(),
        "exec: {command: [sleeper, again]}".into(),
    ];
    let names: Vec<_> = (0..actions.len()).map(|number| format!("c{number}")).collect();
    let probed = |action: &String| {
        let probe = format!("{{periodSeconds: 1, failureThreshold: 100000, {action}}}");
        format!("readinessProbe: {probe}, livenessProbe: {probe}")
    };
    let containers: Vec<_> = names.iter().map(|name| &**name).zip(actions.iter().map(probed)).collect();
    let pod = node.apply("probed", &containers);
    let (_server, _) =
        HealthService::start(SocketAddr::from((node.wait_for_address(&pod).await, grpc)), Protocol::Http2).await;
    wait_for_rounds(&mut node, &plain, 3, || ()).await;
    // Take the peak usage during steady operation as the baseline.
    let mut before = ResourceCounts::now();
    wait_for_rounds(&mut node, &plain, 1, || {
        let now = ResourceCounts::now();
        before = ResourceCounts {
            files: before.files.max(now.files),
            tasks: before.tasks.max(now.tasks),
            threads: before.threads.max(now.threads),
        };
    })
    .await;
    wait_for_rounds(&mut node, &plain, 10, || ()).await;
    // Usage returns to the baseline at some point unless there is a leak.
    let quiet = async {
        while !ResourceCounts::now().fits_in(before) {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    let quiet = tokio::time::timeout(Duration::from_secs(60), quiet).await;
    assert!(quiet.is_ok(), "{before:?} grew to {:?}", ResourceCounts::now());
    node.shutdown().await;
}

/// Waits for `more` further rounds of probes, and calls `sample` at each poll.
async fn wait_for_rounds(node: &mut Node, server: &Server, more: usize, mut sample: impl FnMut()) {
    let probe_count = |server: &Server| server.seen().iter().filter(|request| request.path == "/500").count();
    let wanted = probe_count(server) + 2 * more;
    until_true("further probes", async || {
        node.drain();
        sample();
        probe_count(server) >= wanted
    })
    .await;
}
