//! Tests of pod addresses, using the example guests.

use std::io::{Read as _, Write as _};
use std::net::{Ipv4Addr, TcpListener, TcpStream};

use husk_core::io::Outcome;
use husk_engine::{Container, ContainerConfig, Delivery, ExecOutput, Image};

use crate::it::support::{guest, image, next_line, start, text};

/// Starts a web server on port 8080 of a pod.
async fn web(image: &Image, ip: Ipv4Addr) -> (Container, husk_engine::Log) {
    let mut config = ContainerConfig::new(image.clone());
    config.args = vec!["--port=8080".into()];
    config.ip = ip;
    let (container, log) = start(config).await;
    assert!(next_line(&log).await.contains("8080"), "{:?}", text(&log));
    while container.ready() != Some(true) {
        tokio::task::yield_now().await;
    }
    (container, log)
}

/// Starts a sleeping container in which to exec commands.
async fn shell(ip: Ipv4Addr) -> Container {
    let mut config = ContainerConfig::new(guest("toolbox"));
    config.command = vec!["sleep".into(), "86400".into()];
    config.ip = ip;
    config.hostname = "client".into();
    config.hosts = vec![("server".into(), Ipv4Addr::new(127, 78, 1, 1))];
    start(config).await.0
}

async fn sh(container: &Container, line: &str) -> ExecOutput {
    let command = ["sh".to_string(), "-c".into(), line.into()];
    container.exec(&command).await.expect("exec").wait().await
}

/// Sends an HTTP request from the host to a pod, as a probe does.
async fn get(ip: Ipv4Addr, path: &'static str) -> std::io::Result<String> {
    let get = move || {
        let mut stream = TcpStream::connect((ip, 8080))?;
        write!(stream, "GET {path} HTTP/1.1\r\nHost: pod\r\nConnection: close\r\n\r\n")?;
        let mut answer = String::new();
        stream.read_to_string(&mut answer)?;
        Ok(answer)
    };
    tokio::task::spawn_blocking(get).await.expect("task")
}

// spec: NET-01
#[tokio::test]
async fn two_pods_listen_on_same_port() {
    let image = guest("web");
    let (one, other) = (Ipv4Addr::new(127, 78, 1, 1), Ipv4Addr::new(127, 78, 1, 2));
    let (first, first_log) = web(&image, one).await;
    let (_second, second_log) = web(&image, other).await;

    assert!(get(one, "/healthz").await.expect("answers").starts_with("HTTP/1.1 200"));
    assert!(text(&first_log).iter().any(|line| line.contains("/healthz")));
    assert!(!text(&second_log).iter().any(|line| line.contains("/healthz")));

    // Another container of the first pod reaches the server on localhost. A third pod does not, but can use addresses
    // and known names.
    let (neighbour, other_pod) = (shell(one).await, shell(Ipv4Addr::new(127, 78, 1, 3)).await);
    for (container, host, reached) in [
        (&neighbour, "localhost", true),
        (&neighbour, "127.0.0.1", true),
        (&other_pod, "localhost", false),
        (&other_pod, "127.78.1.2", true),
        (&other_pod, "server", true),
        (&other_pod, "nobody.example", false),
    ] {
        let output = sh(container, &format!("wget -q -O - http://{host}:8080/healthz")).await;
        let response = String::from_utf8_lossy(&output.output);
        assert_eq!(output.outcome == Outcome::Code(0) && response == "ok\n", reached, "{host}: {output:?} {response}");
    }

    // A pod's port is released when its container exits.
    first.kill();
    first.wait().await;
    assert!(get(one, "/healthz").await.is_err());
    web(&image, one).await;
}

// spec: NET-01
#[tokio::test]
async fn host_services_are_unreachable() {
    let other_pod = shell(Ipv4Addr::new(127, 78, 2, 1)).await;
    for everywhere in ["127.0.0.1:0", "0.0.0.0:0"] {
        let host = TcpListener::bind(everywhere).expect("host's service");
        let port = host.local_addr().expect("bound").port();
        for name in ["localhost", "127.0.0.1", "127.78.2.1"] {
            let output = sh(&other_pod, &format!("wget -q -O - http://{name}:{port}/")).await;
            assert!(matches!(output.outcome, Outcome::Code(code) if code != 0), "{name}: {output:?}");
        }
        host.set_nonblocking(true).expect("set");
        assert!(host.accept().is_err(), "no connection arrived");
    }
}

#[tokio::test]
async fn idle_server_can_be_killed_and_stopped() {
    let image = guest("web");
    let ip = Ipv4Addr::new(127, 78, 3, 1);
    let (server, _) = web(&image, ip).await;
    server.kill();
    assert_eq!(server.wait().await, Outcome::Signal(9));

    let (server, _) = web(&image, ip).await;
    assert_eq!(server.signal("SIGTERM"), Ok(Delivery::Queued));
    assert_eq!(server.wait().await, Outcome::Code(0));
}

#[tokio::test]
async fn new_udp_socket_is_not_readable() {
    let config = ContainerConfig { args: vec!["poll-datagrams".into()], ..ContainerConfig::new(guest("intruder")) };
    let (_container, log) = start(config).await;
    assert_eq!(next_line(&log).await, "false true 4");
}

#[tokio::test]
async fn microcontroller_guest_opens_eight_sockets_within_a_tiny_limit() {
    // The exit code is the number of UDP sockets that were opened.
    let module = r#"(module
        (import "husk:net" "open" (func $open (param i32 i32 i32 i32) (result i32)))
        (memory (export "memory") 1024 (pagesize 1))
        (data (i32.const 0) "127.0.0.1")
        (func (export "_start") (result i32) (local $count i32)
            (loop $next
                (if (i32.ge_s (call $open (i32.const 1) (i32.const 0) (i32.const 9) (i32.const 9)) (i32.const 0)) (then
                    (local.set $count (i32.add (local.get $count) (i32.const 1)))
                    (br_if $next (i32.lt_u (local.get $count) (i32.const 20))))))
            (local.get $count)))"#;

    let mut config = ContainerConfig::new(image(module).await);
    config.memory_limit = Some(8 << 10);
    assert_eq!(start(config).await.0.wait().await, Outcome::Code(8));
}

#[tokio::test]
async fn new_udp_socket_of_rust_1_95_is_not_readable() {
    let image = Image::open(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/fixtures/udp_poll.wasm"));
    let (_container, log) = start(ContainerConfig::new(image.expect("image"))).await;
    assert_eq!(next_line(&log).await, "false true 4");
}
