//! Tests for the `portforward` subresource. The ports of the pod are loopback servers that each test starts.

mod kubectl;
mod python;
mod requests;
mod spdy;

use husk_test_support::async_wait::{until, within};
use tokio::io::AsyncWriteExt;
use tokio::net::{TcpListener, TcpSocket, TcpStream};

use crate::it::server::{Server, shell_pod};

const PODS: &str = "/api/v1/namespaces/default/pods";

/// Starts a server with the running pod `web`.
async fn server_with_pod() -> Server {
    let server = Server::start().await;
    create_pod(&server, "web", "exec sleep 600", "Running").await;
    server
}

/// Creates a pod and waits until it is in `phase`.
async fn create_pod(server: &Server, name: &str, script: &str, phase: &str) {
    let client = server.client();
    client.post(PODS, &shell_pod(name, script)).await.ok();
    let is_in_phase = async || client.get(&format!("{PODS}/{name}")).await.ok()["status"]["phase"] == phase;
    until("the pod reaches its phase", async || is_in_phase().await.then_some(())).await;
}

/// Returns a listener on a free port, and the port.
async fn listen() -> (TcpListener, u16) {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let port = listener.local_addr().expect("an address").port();
    (listener, port)
}

async fn accept(listener: &TcpListener) -> TcpStream {
    within("a forwarded connection", listener.accept()).await.expect("a connection").0
}

/// Starts a server that echoes each connection until the end of its input, and returns its port.
async fn echo_server() -> u16 {
    let (listener, port) = listen().await;
    tokio::spawn(async move {
        while let Ok((mut socket, _)) = listener.accept().await {
            tokio::spawn(async move {
                let (mut reader, mut writer) = socket.split();
                tokio::io::copy(&mut reader, &mut writer).await?;
                writer.shutdown().await
            });
        }
    });
    port
}

/// Returns a port that refuses connections, and the socket that keeps other processes from using it.
fn refusing_port() -> (TcpSocket, u16) {
    let socket = TcpSocket::new_v4().expect("a socket");
    socket.bind("127.0.0.1:0".parse().expect("an address")).expect("a free port");
    let port = socket.local_addr().expect("an address").port();
    (socket, port)
}

/// Returns bytes whose period does not divide the size of any buffer, so that lost or reordered chunks are detected.
fn pattern(length: usize, seed: usize) -> Vec<u8> {
    let period: Vec<u8> = (seed..seed + 251).map(|index| (index % 251) as u8).collect();
    let mut bytes = period.repeat(length.div_ceil(251));
    bytes.truncate(length);
    bytes
}
