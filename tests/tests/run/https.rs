//! Hooks and probes over TLS, and hooks ignoring the response status. The `host` field selects servers in the test
//! process.

use std::io::{Read, Write};
use std::net::{Ipv4Addr, TcpListener};
use std::sync::{Arc, Mutex, PoisonError};

use husk_test_support::husk::{Ended, container, start};
use husk_test_support::ports;
use husk_util::tls::crypto_provider;
use tokio_rustls::rustls::pki_types::PrivateKeyDer;
use tokio_rustls::rustls::{ServerConfig, ServerConnection, StreamOwned};

/// A server that always responds with the same status and records all requests.
struct Server {
    port: u16,
    requests: Arc<Mutex<Vec<String>>>,
}

impl Server {
    fn start(tls: bool, status: &'static str) -> Self {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("a port");
        let port = listener.local_addr().expect("bound").port();
        let requests = Arc::new(Mutex::new(Vec::new()));
        let (seen, config) = (Arc::clone(&requests), tls.then(tls_config));
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let request = match &config {
                    Some(config) => {
                        let connection = ServerConnection::new(config.clone()).expect("valid");
                        serve(StreamOwned::new(connection, stream), status)
                    }
                    None => serve(stream, status),
                };
                if let Some(request) = request {
                    seen.lock().unwrap_or_else(PoisonError::into_inner).push(request);
                }
            }
        });
        Self { port, requests }
    }

    fn requests(&self) -> Vec<String> {
        self.requests.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Returns an `httpGet` action for this server.
    fn get(&self, path: &str, scheme: &str) -> String {
        format!(
            "{{httpGet: {{host: 127.0.0.1, port: {}, path: {path}, scheme: {scheme}, \
             httpHeaders: [{{name: Authorization, value: secret}}]}}}}",
            self.port
        )
    }
}

/// Returns a configuration with a self-signed certificate for an unrelated name.
fn tls_config() -> Arc<ServerConfig> {
    let generated = rcgen::generate_simple_self_signed(["elsewhere.example".to_owned()]).expect("a certificate");
    let key = PrivateKeyDer::try_from(generated.signing_key.serialize_der()).expect("a key");
    let config = ServerConfig::builder_with_provider(Arc::new(crypto_provider()));
    let config = config.with_safe_default_protocol_versions().expect("versions").with_no_client_auth();
    Arc::new(config.with_single_cert(vec![generated.cert.der().clone()], key).expect("the key matches"))
}

/// Serves one connection. Returns the request's head if it is an HTTP GET.
fn serve(mut stream: impl Read + Write, status: &str) -> Option<String> {
    let (mut request, mut buffer) = (Vec::new(), [0; 4096]);
    while !request.ends_with(b"\r\n\r\n") && (request.is_empty() || request.starts_with(b"GET ")) {
        match stream.read(&mut buffer) {
            Ok(read) if read > 0 => request.extend_from_slice(&buffer[..read]),
            _ => break,
        }
    }
    let _ = write!(stream, "HTTP/1.1 {status}\r\nContent-Length: 0\r\nConnection: close\r\n\r\n");
    let _ = stream.flush();
    request.starts_with(b"GET ").then(|| String::from_utf8_lossy(&request).into_owned())
}

/// Runs a pod with one container until an object satisfies `wanted`, then deletes it.
fn run_until(more: &str, wanted: impl Fn(&serde_json::Value) -> bool) -> Ended {
    let pod = format!(
        "apiVersion: v1\nkind: Pod\nmetadata: {{name: secure}}\nspec:\n  terminationGracePeriodSeconds: 20\n  \
         containers:\n  - name: app\n    image: busybox\n    command: [sleep, 1h]\n    {more}\n"
    );
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join("pod.yaml");
    std::fs::write(&path, pod).expect("written");
    let mut run = start(&path, &[]);
    run.wait_for(wanted);
    run.interrupt();
    run.finish()
}

fn is_running(object: &serde_json::Value) -> bool {
    !container(&object["status"], "app")["state"]["running"].is_null()
}

// spec: EDGE-34
// spec: HOOK-03
#[test]
fn edge_34_hook_ignores_status_and_certificate() {
    for tls in [false, true] {
        let server = Server::start(tls, "500 Broken");
        let get = |path| server.get(path, if tls { "HTTPS" } else { "HTTP" });
        let hooks = format!("lifecycle: {{postStart: {}, preStop: {}}}", get("/began"), get("/ends"));
        let ended = run_until(&hooks, is_running);
        let reasons = ended.reasons("app");
        assert!(!reasons.iter().any(|reason| reason.contains("Hook") || reason.contains("HTTP")), "{reasons:?}");
        let requests = server.requests();
        let [post_start, pre_stop] = &requests[..] else { panic!("expected one request per hook: {requests:?}") };
        assert!(
            post_start.starts_with("GET /began HTTP/1.1") && pre_stop.starts_with("GET /ends HTTP/1.1"),
            "{requests:?}"
        );
        assert!(
            post_start.contains("User-Agent: kube-lifecycle/") && post_start.contains("Authorization: secret"),
            "{post_start}"
        );
    }
}

// spec: EDGE-34
#[test]
fn edge_34_https_hook_falls_back_to_http() {
    let server = Server::start(false, "200 OK");
    let ended = run_until(&format!("lifecycle: {{preStop: {}}}", server.get("/ends", "HTTPS")), is_running);
    let event = &ended.seen[ended.event("app", "LifecycleHTTPFallback")];
    let port = server.port;
    let message =
        format!("request to HTTPS lifecycle hook 127.0.0.1:{port} got HTTP response, retry with HTTP succeeded");
    assert_eq!((event["eventType"].as_str(), event["message"].as_str()), (Some("Warning"), Some(&*message)));
    assert!(!ended.reasons("app").contains(&"FailedPreStopHook"));
    let requests = server.requests();
    let [request] = &requests[..] else { panic!("expected one request: {requests:?}") };
    assert!(!request.to_lowercase().contains("authorization"), "credentials sent in plain text: {request}");
}

// spec: EDGE-34
#[test]
fn edge_34_hook_fails_when_connection_is_refused() {
    let closed_port = ports::reserve();
    let server = Server { port: closed_port, requests: Arc::default() };
    let ended = run_until(&format!("lifecycle: {{preStop: {}}}", server.get("/ends", "HTTPS")), is_running);
    let reasons = ended.reasons("app");
    assert!(reasons.contains(&"FailedPreStopHook") && !reasons.contains(&"LifecycleHTTPFallback"), "{reasons:?}");
}

// spec: PROBE-09
#[test]
fn https_probe_checks_status_but_not_certificate() {
    let (healthy, unhealthy) = (Server::start(true, "200 OK"), Server::start(true, "503 Busy"));
    let probe = |server: &Server| {
        let get = server.get("/healthz", "HTTPS");
        format!("readinessProbe: {{periodSeconds: 1, timeoutSeconds: 60, {}", &get[1..])
    };
    let is_ready = |object: &serde_json::Value| container(&object["status"], "app")["ready"] == true;
    let ended = run_until(&probe(&healthy), is_ready);
    assert!(!ended.reasons("app").contains(&"Unhealthy"));
    let requests = healthy.requests();
    assert!(
        requests[0].starts_with("GET /healthz ") && requests[0].contains("User-Agent: kube-probe/"),
        "{requests:?}"
    );
    let ended = run_until(&probe(&unhealthy), |object| object["reason"] == "Unhealthy");
    let message = &ended.seen[ended.event("app", "Unhealthy")]["message"];
    assert_eq!(message, "Readiness probe failed: HTTP probe failed with statuscode: 503");
    // Unlike a hook, a probe does not fall back to plain HTTP.
    let plain = Server::start(false, "200 OK");
    let ended = run_until(&probe(&plain), |object| object["reason"] == "Unhealthy");
    let message = ended.seen[ended.event("app", "Unhealthy")]["message"].as_str().unwrap_or_default().to_owned();
    assert!(message.ends_with("http: server gave HTTP response to HTTPS client"), "{message}");
    assert!(plain.requests().is_empty());
}
