//! Sockets, outgoing HTTP requests and the HTTP handler.

use std::net::Ipv4Addr;

use husk_core::io::Outcome;
use husk_engine::{Container, ContainerConfig};
use husk_test_support::async_wait::until_true;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};

use crate::wasi_p3::support::{guest, lines, output, start, started, tool};

/// Returns the address of a pod. Each test has its own numbers.
fn pod(number: u8) -> Ipv4Addr {
    Ipv4Addr::new(127, 83, 3, number)
}

/// Sends `data`, and returns everything that the peer sends until it closes the connection.
async fn exchange(ip: Ipv4Addr, data: &[u8], half_close: bool) -> Vec<u8> {
    let (mut reader, mut writer) = TcpStream::connect((ip, 8080)).await.expect("connected").into_split();
    let mut answer = Vec::new();
    let send = async {
        writer.write_all(data).await.expect("sent");
        if half_close {
            writer.shutdown().await.expect("closed");
        }
    };
    // A handler that fails may reset the connection.
    let _ = tokio::join!(send, reader.read_to_end(&mut answer));
    answer
}

#[tokio::test]
async fn pods_exchange_tcp_and_udp_on_their_own_addresses() {
    let _tcp = started(ContainerConfig { ip: pod(1), ..tool(&["net tcp-echo 0.0.0.0:8080"]) }, "listening").await;
    let _udp = started(ContainerConfig { ip: pod(2), ..tool(&["net udp-echo 0.0.0.0:8080"]) }, "listening").await;
    let operations = [
        "net resolve server",
        "net tcp 127.83.3.1:8080 stream",
        "net udp 127.83.3.2:8080 datagram",
        "net tcp 127.83.3.2:8080 x",
        "net tcp-echo 127.83.3.1:9090",
    ];
    let client = ContainerConfig { ip: pod(3), hosts: vec![("server".into(), pod(1))], ..tool(&operations) };
    assert_eq!(output(client).await, ["127.83.3.1", "stream", "datagram", "ConnectionRefused", "AddressNotBindable"]);
}

#[tokio::test]
async fn large_transfer_is_intact() {
    let _echo = started(ContainerConfig { ip: pod(4), ..tool(&["net tcp-echo 0.0.0.0:8080"]) }, "listening").await;
    let data: Vec<u8> = (0..2_000_000_u32).map(|n| (n % 251) as u8).collect();
    assert!(exchange(pod(4), &data, true).await == data);
}

#[tokio::test]
async fn closed_connections_are_released() {
    let config = ContainerConfig { ip: pod(5), memory_limit: Some(4 << 20), ..tool(&["net tcp-echo 0.0.0.0:8080"]) };
    let _echo = started(config, "listening").await;
    for _ in 0..200 {
        assert_eq!(exchange(pod(5), b"x", true).await, b"x");
    }
}

#[tokio::test]
async fn connection_flood_does_not_kill_the_server() {
    let config = ContainerConfig { ip: pod(6), memory_limit: Some(4 << 20), ..tool(&["net tcp-echo 0.0.0.0:8080"]) };
    let (echo, mut accepted) = (started(config, "listening").await, Vec::new());
    for _ in 0..100 {
        let Ok(mut stream) = TcpStream::connect((pod(6), 8080)).await else { continue };
        if stream.write_all(b"x").await.is_ok() && stream.read_u8().await.is_ok() {
            accepted.push(stream);
        }
    }
    assert!((1..100).contains(&accepted.len()), "{}", accepted.len());
    assert_eq!(echo.outcome(), None, "{:?}", echo.detail());
}

#[tokio::test]
async fn services_of_the_node_are_unreachable() {
    let service = TcpListener::bind("127.0.0.1:0").await.expect("bound");
    let address = service.local_addr().expect("an address");
    let (tcp, get) = (format!("net tcp {address} x"), format!("net get {address} /"));
    assert_eq!(output(ContainerConfig { ip: pod(7), ..tool(&[&tcp, &get]) }).await, ["ConnectionRefused"; 2]);
}

#[tokio::test]
async fn container_without_network_is_denied() {
    let operations = ["net tcp 127.83.3.8:1 x", "net udp 127.83.3.8:1 x", "net resolve x", "net get 127.83.3.8:1 /"];
    let expected = ["AccessDenied", "AccessDenied", "PermanentResolverFailure", "HttpRequestDenied"];
    assert_eq!(output(ContainerConfig { ip: pod(8), network: false, ..tool(&operations) }).await, expected);
}

/// Starts the HTTP handler and waits until it listens.
async fn server(ip: Ipv4Addr) -> Container {
    let (container, _) = start(ContainerConfig { ip, ..ContainerConfig::new(guest("p3-http")) }).await;
    until_true("the server listens", async || {
        assert_eq!(container.outcome(), None, "{:?}", container.detail());
        TcpStream::connect((ip, 8080)).await.is_ok()
    })
    .await;
    container
}

async fn post(ip: Ipv4Addr, path: &str, body: &str) -> String {
    let head = format!("POST {path} HTTP/1.1\r\nHost: pod\r\nConnection: close\r\nContent-Length: {}", body.len());
    String::from_utf8(exchange(ip, format!("{head}\r\n\r\n{body}").as_bytes(), false).await).expect("text")
}

#[tokio::test]
async fn handler_serves_a_p3_client() {
    let server = server(pod(9)).await;
    let client = ContainerConfig { ip: pod(10), ..tool(&["net get 127.83.3.9:8080 /a?b"]) };
    assert_eq!(output(client).await, ["hello 127.83.3.9:8080/a?b"]);
    let answer = post(pod(9), "/echo", &"~".repeat(300_000)).await;
    assert!(answer.starts_with("HTTP/1.1 200"));
    assert_eq!(answer.matches('~').count(), 300_000);
    server.signal("SIGTERM").expect("a signal");
    assert_eq!(
        (server.wait().await, lines(&server)),
        (Outcome::Code(0), vec!["husk: serving HTTP on port 8080".into()])
    );
}

#[tokio::test]
async fn failed_request_does_not_end_the_server() {
    let server = server(pod(11)).await;
    for path in ["/error", "/trap"] {
        assert!(post(pod(11), path, "").await.starts_with("HTTP/1.1 500"), "{path}");
    }
    assert!(!post(pod(11), "/late-trap", "").await.ends_with("0\r\n\r\n"), "the body appears complete");
    assert!(post(pod(11), "/", "").await.contains("hello pod/"));
    assert!(lines(&server).iter().any(|line| line.contains("ConfigurationError")), "{:?}", lines(&server));
}

#[tokio::test]
async fn kill_ends_a_spinning_handler() {
    let server = server(pod(12)).await;
    let request = tokio::spawn(post(pod(12), "/spin", ""));
    until_true("the handler starts", async || lines(&server).len() > 1 || request.is_finished()).await;
    server.kill();
    assert_eq!((server.wait().await, server.memory().used), (Outcome::Signal(9), 0));
    assert_eq!(lines(&server)[1], "spinning");
    assert!(lines(&server)[2].starts_with("husk: POST /spin failed: "), "{:?}", lines(&server));
}
