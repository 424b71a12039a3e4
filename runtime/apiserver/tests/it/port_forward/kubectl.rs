//! Port forwarding with the real `kubectl`.

use std::path::Path;
use std::process::Stdio;

use husk_kubectl::Kubectl;
use husk_prerequisites::kubectl;
use husk_test_support::async_wait::within;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio::process::{Child, Command};
use tokio::task::JoinSet;

use super::{accept, echo_server, listen, pattern, refusing_port, server_with_pod};
use crate::it::server::Server;

/// Values of `KUBECTL_PORT_FORWARD_WEBSOCKETS`, which selects the tunnel or plain SPDY.
const TRANSPORTS: [&str; 2] = ["true", "false"];

/// A running `kubectl port-forward`.
struct Forward {
    child: Child,
    local_port: u16,
    _kubectl: Kubectl,
}

impl Forward {
    async fn start(program: &Path, server: &Server, websockets: &str, port: u16) -> Self {
        let kubectl = Kubectl::new(program, server.address);
        // At verbosity 6, kubectl logs the method and the status of each request.
        let command = kubectl.command(&["port-forward", "-v=6", "--address=127.0.0.1", "web", &format!(":{port}")]);
        let mut command = Command::from(command);
        command.env("KUBECTL_PORT_FORWARD_WEBSOCKETS", websockets).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = command.kill_on_drop(true).spawn().expect("kubectl starts");
        let (mut stdout, mut line) = (BufReader::new(child.stdout.take().expect("a pipe")), String::new());
        within("kubectl listens", stdout.read_line(&mut line)).await.expect("a line");
        let local_port = line.strip_prefix("Forwarding from 127.0.0.1:").and_then(|rest| rest.split(' ').next());
        let Some(local_port) = local_port else { panic!("{program:?}: {:?}", child.wait_with_output().await) };
        tokio::spawn(async move { tokio::io::copy(&mut stdout, &mut tokio::io::sink()).await });
        Self { child, local_port: local_port.parse().expect("a port"), _kubectl: kubectl }
    }

    async fn connect(&self) -> TcpStream {
        TcpStream::connect(("127.0.0.1", self.local_port)).await.expect("a connection")
    }

    /// Waits for kubectl to exit and returns its standard error.
    async fn stderr(self) -> String {
        let output = within("kubectl exits", self.child.wait_with_output()).await.expect("the output");
        String::from_utf8_lossy(&output.stderr).into_owned()
    }
}

/// Sends data, closes the sending direction, and checks the echo.
async fn check_echo(mut socket: TcpStream, data: Vec<u8>) {
    let ((mut reader, mut writer), mut echoed) = (socket.split(), Vec::new());
    let send = async { writer.write_all(&data).await.and(writer.shutdown().await) };
    let transfer = async { tokio::try_join!(send, reader.read_to_end(&mut echoed)) };
    within("the echo", transfer).await.expect("a connection");
    assert!(echoed == data, "sent {} bytes and received {} different ones", data.len(), echoed.len());
}

#[tokio::test]
async fn every_kubectl_version_forwards() {
    let (server, port) = (server_with_pod().await, echo_server().await);
    for program in kubectl::all() {
        let forward = Forward::start(&program, &server, "true", port).await;
        check_echo(forward.connect().await, pattern(100_000, 0)).await;
    }
}

#[tokio::test]
async fn megabytes_pass_in_both_directions() {
    let Some(program) = kubectl::newest() else { return };
    let (server, port) = (server_with_pod().await, echo_server().await);
    for websockets in TRANSPORTS {
        let mut forward = Forward::start(&program, &server, websockets, port).await;
        check_echo(forward.connect().await, pattern(16 << 20, 0)).await;
        forward.child.start_kill().expect("a running process");
        let log = forward.stderr().await;
        let used_post = log.lines().any(|line| line.contains("POST") && line.contains("/portforward"));
        assert_eq!(used_post, websockets == "false", "kubectl must not fall back to plain SPDY: {log}");
    }
}

#[tokio::test]
async fn session_carries_many_connections() {
    let Some(program) = kubectl::newest() else { return };
    let (server, port) = (server_with_pod().await, echo_server().await);
    for websockets in TRANSPORTS {
        let forward = Forward::start(&program, &server, websockets, port).await;
        // The total exceeds every limit on simultaneous connections, so a leak would fail the test.
        for _ in 0..10 {
            let mut concurrent = JoinSet::new();
            for seed in 0..32 {
                concurrent.spawn(check_echo(forward.connect().await, pattern(50_000, seed)));
            }
            concurrent.join_all().await;
        }
    }
}

#[tokio::test]
async fn close_by_the_pod_ends_only_that_connection() {
    let (server, (listener, port)) = (server_with_pod().await, listen().await);
    for program in kubectl::oldest_and_newest() {
        let forward = Forward::start(&program, &server, "true", port).await;
        for is_reset in [false, true, false] {
            let (mut socket, mut pod) = (forward.connect().await, accept(&listener).await);
            pod.write_all(b"bye").await.expect("a connection");
            within("the data", socket.read_exact(&mut [0; 3])).await.expect("a connection");
            if is_reset {
                pod.set_zero_linger().expect("a socket");
            }
            drop(pod);
            assert_eq!(within("the end", socket.read(&mut [0])).await.expect("a connection"), 0);
        }
    }
}

/// Waits for the stall timeout in real time.
#[tokio::test]
async fn session_survives_a_pod_that_never_reads() {
    let Some(program) = kubectl::newest() else { return };
    let (server, (listener, port)) = (server_with_pod().await, listen().await);
    let forward = Forward::start(&program, &server, "true", port).await;
    let (mut stalled, _unread) = (forward.connect().await, accept(&listener).await);
    let (mut other, mut pod) = (forward.connect().await, accept(&listener).await);
    let chunk = vec![0; 1 << 20];
    let flood = async {
        for _ in 0..1024 {
            stalled.write_all(&chunk).await?;
            // After the reset, kubectl may accept data for some seconds more, which must not exhaust this loop.
            tokio::time::sleep(std::time::Duration::from_millis(50)).await;
        }
        std::io::Result::Ok(())
    };
    within("the reset", flood).await.expect_err("the stalled connection is closed");
    other.write_all(b"x").await.expect("a connection");
    assert_eq!(within("the data", pod.read_u8()).await.expect("a connection"), b'x');
}

#[tokio::test]
async fn refused_port_is_reported() {
    let Some(program) = kubectl::newest() else { return };
    let (server, (_reserved, port)) = (server_with_pod().await, refusing_port());
    for websockets in TRANSPORTS {
        let forward = Forward::start(&program, &server, websockets, port).await;
        let _socket = forward.connect().await;
        let log = forward.stderr().await;
        assert!(log.contains(&format!("error forwarding port {port} to pod web_default, uid ")), "{log}");
        assert!(log.contains("Connection refused"), "{log}");
    }
}

#[tokio::test]
async fn session_ends_with_the_client_or_the_server() {
    let Some(program) = kubectl::newest() else { return };
    let (listener, port) = listen().await;
    for websockets in TRANSPORTS {
        let server = server_with_pod().await;
        let forward = Forward::start(&program, &server, websockets, port).await;
        let (_socket, mut pod) = (forward.connect().await, accept(&listener).await);
        drop(forward);
        assert_eq!(within("the end", pod.read(&mut [0])).await.expect("a connection"), 0);

        let forward = Forward::start(&program, &server, websockets, port).await;
        let (_socket, mut pod) = (forward.connect().await, accept(&listener).await);
        server.shut_down().await;
        assert_eq!(within("the end", pod.read(&mut [0])).await.expect("a connection"), 0);
        assert!(forward.stderr().await.contains("lost connection to pod"));
    }
}
