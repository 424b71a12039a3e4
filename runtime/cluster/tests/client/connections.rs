//! Dialling, timeouts, throttling and clocks.

use std::time::{Duration, SystemTime};

use husk_cluster::{Backoff, CertificateManager, Client, Error, JoinConfig};
use husk_control_plane::Authority;
use husk_util::USER_AGENT;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};

use crate::client::server::{Server, credentials, soon};

const YEAR: Duration = Duration::from_secs(365 * 86_400);

/// Performs a request that the server answers as given.
async fn exchange(server: &mut Server, client: &Client, code: u16, headers: &[(&str, &str)]) -> Result<Value, Error> {
    tokio::join!(client.get("/a"), async { server.next().await.respond(code, headers, &json!({})) }).0
}

#[test]
fn delays_grow_and_differ() {
    let mut backoff = Backoff::new(Duration::from_secs(2), Duration::from_secs(30));
    let delays: Vec<_> = (0..100).map(|_| backoff.next_delay().as_secs_f64()).collect();
    for (delay, step) in delays.iter().zip([2.0, 4.0, 8.0, 16.0].into_iter().chain(std::iter::repeat(30.0))) {
        assert!((step / 2.0..=step).contains(delay), "{delay} for a step of {step}");
    }
    assert!(delays[4..].iter().any(|delay| *delay < 21.0) && delays.iter().any(|delay| *delay > 24.0));
    backoff.reset();
    assert!(backoff.next_delay() <= Duration::from_secs(2));
}

#[tokio::test]
async fn requests_share_one_connection() {
    let mut server = Server::start().await;
    let client = server.client();
    let respond = async {
        for _ in 0..2 {
            server.next().await.respond(200, &[], &json!({"a": 1}));
        }
    };
    let (first, second, ()) = tokio::join!(client.get("/a"), client.get("/b"), respond);
    assert_eq!((first, second), (Ok(json!({"a": 1})), Ok(json!({"a": 1}))));
    assert_eq!((server.link.connections(), *client.connections().borrow()), (1, 1));
}

#[tokio::test]
async fn suspended_request_blocks_no_other() {
    let mut server = Server::start().await;
    let client = server.client();
    let mut suspended = std::pin::pin!(client.get("/b"));
    tokio::select! {
        biased;
        _ = &mut suspended => panic!("the request must wait for its connection"),
        () = std::future::ready(()) => {}
    }

    exchange(&mut server, &client, 200, &[]).await.expect("a response");
    assert_eq!(server.link.connections(), 1);
}

#[tokio::test]
async fn silent_connection_is_replaced() {
    let mut server = Server::start().await;
    let client = server.client();
    exchange(&mut server, &client, 200, &[]).await.expect("a response");
    server.link.silence();
    server.link.restore();
    let error = soon(client.with_timeout(Duration::from_millis(300)).get("/a")).await.expect_err("silence");
    assert!(error.is_transient() && error.to_string().contains("did not respond"), "{error}");
    exchange(&mut server, &client, 200, &[]).await.expect("a response");
    assert_eq!(server.link.connections(), 2);
}

#[tokio::test]
async fn slow_server_keeps_its_connection() {
    let mut server = Server::start().await;
    let client = server.client();
    exchange(&mut server, &client, 200, &[]).await.expect("a response");
    let impatient = client.with_timeout(Duration::from_secs(10));
    let (result, _unanswered) = tokio::join!(impatient.get("/a"), server.next());
    assert!(result.is_err_and(|error| error.is_transient()));
    exchange(&mut server, &client, 200, &[]).await.expect("a response");
    assert_eq!(server.link.connections(), 1);
}

#[tokio::test]
async fn failed_dials_are_paced() {
    let mut server = Server::start().await;
    let client = server.client();
    server.link.cut();
    let mut delay = Duration::ZERO;
    for _ in 0..200 {
        delay = client.get("/a").await.expect_err("no link").retry_after().expect("a delay");
    }
    assert!(server.link.connections() < 10, "{} dials", server.link.connections());
    server.link.restore();
    tokio::time::sleep(delay).await;
    exchange(&mut server, &client, 200, &[]).await.expect("a response");
}

#[tokio::test]
async fn rejected_credentials_pace_the_dials() {
    let mut server = Server::start().await;
    let (client, mut rejections) = (server.client(), 0);
    for _ in 0..100 {
        tokio::select! {
            result = client.get("/a") => assert!(result.is_err_and(|error| error.is_transient())),
            () = async {
                server.next().await.respond(401, &[], &json!({}));
                rejections += 1;
                std::future::pending().await
            } => {}
        }
        client.disconnect();
    }
    assert!((1..10).contains(&rejections), "{rejections} dials");
}

#[tokio::test]
async fn server_message_is_made_printable() {
    let mut server = Server::start().await;
    let status = json!({"kind": "Status", "message": format!("a\n\u{1b}b{}", "c".repeat(100_000))});
    let client = server.client();
    let (result, ()) = tokio::join!(client.get("/a"), async { server.next().await.respond(403, &[], &status) });
    let message = result.expect_err("forbidden").to_string();
    assert!(message.starts_with("a  bc") && message.len() < 5000);
}

#[tokio::test]
async fn retry_after_holds_back_all_but_leases() {
    let mut server = Server::start().await;
    let client = server.client();
    let error = exchange(&mut server, &client, 429, &[("retry-after", "300")]).await.expect_err("throttled");
    assert_eq!((error.code(), error.retry_after()), (Some(429), Some(Duration::from_secs(300))));
    assert!(Backoff::default().delay_after(&error) >= Duration::from_secs(300));
    assert_eq!(soon(client.get("/b")).await.expect_err("throttled").code(), Some(429));
    assert!(server.is_idle());
    let respond = async { server.next().await.respond(200, &[], &json!({})) };
    tokio::join!(client.get("/apis/coordination.k8s.io/v1/leases"), respond).0.expect("a response");
}

#[tokio::test]
async fn absurd_retry_after_is_limited() {
    let mut server = Server::start().await;
    let client = server.client();
    let error = exchange(&mut server, &client, 429, &[("retry-after", &u64::MAX.to_string())]).await;
    assert_eq!(error.expect_err("throttled").retry_after(), Some(Duration::from_secs(600)));
}

#[tokio::test]
async fn clock_in_the_past_still_connects() {
    let future = SystemTime::now() + 56 * YEAR;
    let mut server = Server::with_validity(Some(future..future + YEAR)).await;
    let client = server.client();
    exchange(&mut server, &client, 200, &[("date", &httpdate::fmt_http_date(future))]).await.expect("a response");
    assert!(client.server_time().expect("a time") > future - Duration::from_secs(2));
}

#[tokio::test]
async fn rotation_follows_the_server_clock() {
    let (mut server, dir) = (Server::start().await, tempfile::tempdir().expect("a directory"));
    let (start, mut config) = (SystemTime::now() - YEAR, JoinConfig::new("a", dir.path()));
    let user = server.authority.issue("system:node:a", &["system:nodes"], Some(start..start + YEAR));
    let path = config.kubeconfig.insert(dir.path().join("kubelet.conf"));
    std::fs::write(path, server.authority.kubeconfig(&server.link.server(), &user)).expect("written");
    let manager = CertificateManager::new(config);
    let client = manager.client();
    tokio::spawn(manager.run());
    let request = server.next().await;
    assert_eq!(request.target, "/version");
    request.respond(200, &[("date", &httpdate::fmt_http_date(start))], &json!({}));
    for _ in 0..20 {
        exchange(&mut server, &client, 200, &[]).await.expect("a response");
    }
    assert!(server.is_idle() && !dir.path().join("cluster/client-pending.key").exists());
}

#[tokio::test]
async fn expired_server_certificate_is_rejected() {
    let now = SystemTime::now();
    let server = Server::with_validity(Some(now - 2 * YEAR..now - YEAR)).await;
    let error = server.client().get("/a").await.expect_err("expired").to_string();
    assert!(error.contains("has expired; check this node's clock"), "{error}");

    // The node's own certificate proves that more time has passed than its clock shows.
    let server = Server::with_validity(Some(now - YEAR..now + YEAR)).await;
    let user = server.authority.issue("node", &[], Some(now + 2 * YEAR..now + 3 * YEAR));
    let client = Client::new(credentials(&server.authority.kubeconfig(&server.link.server(), &user)));
    assert!(client.get("/a").await.expect_err("expired").to_string().contains("has expired"));
}

#[tokio::test]
async fn server_of_another_ca_is_rejected() {
    let server = Server::start().await;
    let kubeconfig = Authority::generate().kubeconfig_for(&server.link.server(), &json!({"token": "t"}));
    let error = Client::new(credentials(&kubeconfig)).get("/a").await.expect_err("untrusted").to_string();
    assert!(error.contains("if the cluster was rebuilt, run `husk join`"), "{error}");
    assert!(server.is_idle());
}

#[tokio::test]
async fn proxy_url_and_path_prefix_are_used() {
    let mut server = Server::start().await;
    let (proxy, port) = (TcpListener::bind("127.0.0.1:0").await.expect("a listener"), server.link.port());
    let kubeconfig = server.authority.kubeconfig_for(&format!("{}/k8s/", server.link.server()), &json!({"token": "t"}));
    let mut kubeconfig: Value = serde_json::from_str(&kubeconfig).expect("JSON");
    kubeconfig["clusters"][0]["cluster"]["proxy-url"] = format!("http://{}", proxy.local_addr().expect("bound")).into();
    let client = Client::new(credentials(&credentials(&kubeconfig.to_string()).to_kubeconfig()));
    tokio::spawn(async move { client.get("/a").await });
    let (mut socket, _) = soon(proxy.accept()).await.expect("a client");
    let expected =
        format!("CONNECT 127.0.0.1:{port} HTTP/1.1\r\nHost: 127.0.0.1:{port}\r\nUser-Agent: {USER_AGENT}\r\n\r\n");
    let mut request = vec![0; expected.len()];
    soon(socket.read_exact(&mut request)).await.expect("a request");
    assert_eq!(request, expected.as_bytes());
    socket.write_all(b"HTTP/1.1 200 OK\r\n\r\n").await.expect("written");
    let mut upstream = TcpStream::connect(("127.0.0.1", port)).await.expect("connected");
    tokio::spawn(async move { tokio::io::copy_bidirectional(&mut socket, &mut upstream).await });
    assert_eq!(server.next().await.target, "/k8s/a");
}
