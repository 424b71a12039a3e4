//! Containers that export `wasi:http/incoming-handler`.

use std::io::{Read as _, Write as _};
use std::net::{Shutdown, TcpStream};
use std::thread;

use husk_test_support::peers::{connect, curl, has_curl, read_head};
use husk_test_support::site::{Site, pod};
use husk_test_support::world::restarts;
use husk_tests::http_cases::{GUESTS, Runtime, Server};
use serde_json::Value;

/// Starts the test handler behind the host port 8001, with pod annotations and a memory limit.
fn serve(annotations: &str, memory: &str) -> Option<Site> {
    let mut site = Site::start("").filter(|_| has_curl())?;
    let container = format!(
        "image: http-probe, ports: [{{containerPort: 80, hostPort: 8001}}], readinessProbe: {{httpGet: {{port: 80}}, periodSeconds: 1, timeoutSeconds: 60}}, \
         resources: {{limits: {{memory: {memory}, cpu: 500m}}}}"
    );
    site.run(
        "web",
        &pod(&format!("web, annotations: {{{annotations}}}"), "web", "terminationGracePeriodSeconds: 600", &container),
    );
    Some(site)
}

/// Returns the body and the status of a response.
fn get(path: &str) -> Result<String, i32> {
    curl(&["-w", "%{http_code}", &format!("http://127.0.0.1:8001{path}")])
}

/// Sends a request without reading the response.
fn begin(path: &str) -> TcpStream {
    let mut stream = connect("127.0.0.1:8001");
    write!(stream, "GET {path} HTTP/1.1\r\nHost: web\r\n\r\n").expect("sent");
    stream
}

/// Starts a handler behind the host port 8001, with a directory at `/data`.
fn serve_with_data(guest: &str) -> Option<(Site, tempfile::TempDir)> {
    let mut site = Site::start("")?;
    let data = tempfile::tempdir().expect("a directory");
    let volumes = format!("volumes: [{{name: data, hostPath: {{path: {}}}}}]", data.path().display());
    let container = format!(
        "image: {guest}, ports: [{{containerPort: 80, hostPort: 8001}}], resources: {{limits: {{memory: 16Mi}}}}, \
         volumeMounts: [{{name: data, mountPath: /data}}]"
    );

    site.run("web", &pod("web", "web", &volumes, &container));
    site.until_logged("web", "husk: serving HTTP on port 80\n");
    Some((site, data))
}

fn check_cases(guest: &str) {
    let Some((_site, data)) = serve_with_data(guest) else { return };
    Server { runtime: Runtime::Husk, guest, address: "127.0.0.1:8001", data: data.path() }.check();
}

#[test]
fn p2_handler_behaves_as_in_wasmtime() {
    check_cases(GUESTS[0]);
}

#[test]
fn p3_handler_behaves_as_in_wasmtime() {
    check_cases(GUESTS[1]);
}

#[test]
fn queued_requests_outlive_their_clients() {
    let Some(mut site) = serve("husk.dev/http-concurrency: '1'", "32Mi") else { return };
    let mut blocking = begin("/flood");
    read_head(&mut blocking);

    (0..5).for_each(|number| drop(begin(&format!("/log?text=request-{number}"))));
    drop(blocking);
    for number in 0..5 {
        site.until_logged("web", &format!("request-{number}"));
    }
}

#[test]
fn only_abandoned_handlers_are_killed() {
    let Some((mut site, data)) = serve_with_data("http-probe") else { return };
    let mut patient = begin("/work?patient");
    let mut half_closed = begin("/ticks");
    read_head(&mut half_closed);
    half_closed.shutdown(Shutdown::Write).expect("connected");

    drop(begin("/sleep?ms=3600000"));
    read_head(&mut begin("/ticks"));
    for (path, since) in [("/sleep", "its client closed the connection"), ("/ticks", "its response ended")] {
        let line = format!("husk: GET {path} failed: killed the handler, which was still running 30s after {since}");
        site.until_logged("web", &line);
    }

    half_closed.read_exact(&mut [0; 40 * "5\r\ntick\n\r\n".len()]).expect("the stream outlasts the deadline");
    std::fs::remove_file(data.path().join("patient.begun")).expect("the handler has created it");
    assert!(read_head(&mut patient).starts_with("HTTP/1.1 200"));
}

#[test]
fn large_request_does_not_block_others_beside_a_stream() {
    let Some(_site) = serve("", "32Mi") else { return };
    let mut stream = begin("/ticks");
    read_head(&mut stream);

    for (mib, status) in [(8, "200"), (64, "500")] {
        assert!(get(&format!("/grow?mib={mib}")).is_ok_and(|response| response.ends_with(status)), "{mib}");
        assert_eq!(get("/").as_deref(), Ok("hello\n200"));
    }
}

#[test]
fn service_for_another_port_gets_an_event() {
    let Some(mut site) = Site::start("") else { return };
    let service = |name: &str, target: &str| {
        format!(
            "---\n{{apiVersion: v1, kind: Service, metadata: {{name: {name}}}, \
             spec: {{selector: {{app: web}}, ports: [{{port: 80, targetPort: {target}}}]}}}}\n"
        )
    };

    site.apply(&(service("correct", "8080") + &service("earlier", "80")));
    site.run("web", &pod("web", "web", "", "image: hello-http"));
    site.event("earlier", "TargetPortNotServed", "serves HTTP on port 8080");

    site.apply(&service("later", "http"));
    site.event("later", "TargetPortNotServed", "targetPort http is not");
    let events = site.object("/api/v1/namespaces/default/events?fieldSelector=reason%3DTargetPortNotServed");
    assert_eq!(events["items"].as_array().map(Vec::len), Some(2), "{events}");
}

#[test]
fn failure_of_a_handler_fails_one_request() {
    let Some(mut site) = serve("", "32Mi") else { return };
    assert_eq!([get("/count"), get("/count")], [Ok("1\n200".into()), Ok("1\n200".into())]);
    for (path, cause) in [
        ("/trap", "unreachable"),
        ("/exit", "exited with code 3"),
        ("/silent", "returned without a response"),
        ("/grow?mib=64", "memory limit of the container"),
        ("/fields", "memory limit of the container"),
    ] {
        assert!(get(path).is_ok_and(|response| response.ends_with("500")), "{path}");
        let line = format!("husk: GET {} failed", path.split('?').next().unwrap_or(path));
        let log = site.until_logged("web", &line);
        assert!(log.lines().any(|each| each.starts_with(&line) && each.contains(cause)), "{log}");
        assert_eq!(get("/").as_deref(), Ok("hello\n200"));
    }
    assert!(get("/late-trap").is_err(), "a truncated body is an error");
    site.event("web", "RequestFailed", "GET /trap failed");
    assert_eq!(get("/log?text=visible").as_deref(), Ok("logged\n200"));
    site.until_logged("web", "visible");
    assert_eq!(restarts(&site.pod("web").expect("it exists")), 0);
    site.sh("web", "true").expect("the toolbox provides a shell");
}

#[test]
fn bodies_stream_and_oversized_heads_are_rejected() {
    let Some(mut site) = serve("", "8Mi") else { return };
    let upload = site.path("upload");
    std::fs::write(&upload, vec![b'x'; 20 << 20]).expect("written");
    let echoed = curl(&["-T", &upload.display().to_string(), "http://127.0.0.1:8001/echo"]).expect("echoed");
    assert_eq!(echoed.len(), 20 << 20);
    for (request, status) in [
        (format!("GET / HTTP/1.1\r\nHost: web\r\nCookie: {}", "x".repeat(66 << 10)), "HTTP/1.1 431"),
        ("\u{1}\u{2} junk\r\n\r\n".to_owned(), "HTTP/1.1 400"),
        ("GET / HTTP/1.1\r\n\r\n".to_owned(), "HTTP/1.1 400"),
        ("GET / HTTP/1.0\r\n\r\n".to_owned(), "HTTP/1.0 200"),
    ] {
        let mut stream = connect("127.0.0.1:8001");
        // The server may respond and close before it has read everything.
        let _ = stream.write_all(request.as_bytes());
        let head = read_head(&mut stream);
        assert!(head.starts_with(status), "{status}: {head}");
    }
    site.event("web", "RequestTooLarge", "exceed 64 KiB");
}

#[test]
fn concurrency_is_limited_and_a_disconnect_frees_its_slot() {
    let Some(mut site) = serve("husk.dev/http-concurrency: '2'", "64Mi") else { return };
    let (_spinning, mut unread) = (begin("/spin"), begin("/flood"));
    assert!(read_head(&mut unread).starts_with("HTTP/1.1 200"));
    site.until("both slots are taken", |_| get("/").ok().filter(|response| response.ends_with("503")));
    site.event("web", "NetworkOverloaded", "husk.dev/http-concurrency");
    site.until_logged("web", "husk: GET / failed: no instance was free");
    let ip = site.pod("web").expect("it exists")["status"]["podIP"].as_str().map(str::to_owned).expect("an address");
    assert_eq!(curl(&["-A", "kube-probe/1.36", &format!("http://{ip}/")]).as_deref(), Ok("hello"));
    drop(unread);
    assert_eq!(get("/").as_deref(), Ok("hello\n200"));
}

#[test]
fn burst_waits_instead_of_exceeding_the_memory_limit() {
    let Some(site) = serve("", "8Mi") else { return };
    let clients: Vec<_> = (0..16).map(|_| thread::spawn(|| read_head(&mut begin("/sleep?ms=50")))).collect();
    for client in clients {
        let head = client.join().expect("no panic");
        assert!(head.starts_with("HTTP/1.1 200"), "{head}\n{:?}", site.container_log("web", "app"));
    }
}

#[test]
fn probes_pass_during_a_connection_flood() {
    let Some(mut site) = serve("", "8Mi") else { return };
    site.client("client", "");
    let _flood: Vec<_> = (0..200).flat_map(|_| TcpStream::connect("127.0.0.1:8001")).collect();
    site.event("web", "NetworkOverloaded", "dropping connections to TCP port 80");
    let ip = site.pod("web").expect("it exists")["status"]["podIP"].as_str().map(str::to_owned).expect("an address");
    assert_eq!(curl(&[&format!("http://{ip}/")]).as_deref(), Ok("hello"));
    let from_pod = site.sh("client", &format!("curl -sS -A kube-probe/1.37 http://{ip}/"));
    assert!(from_pod.is_err(), "the reserve is only for the node: {from_pod:?}");
}

#[test]
fn requests_beyond_the_instance_pool_are_served() {
    let Some(_site) = serve("husk.dev/http-concurrency: '100'", "512Mi") else { return };
    // Each handler waits for its body, so all instances exist at the same time.
    let head = "POST /length HTTP/1.1\r\nHost: web\r\nExpect: 100-continue\r\nContent-Length: 4\r\n\r\n";
    let mut clients: Vec<_> = (0..80).map(|_| connect("127.0.0.1:8001")).collect();
    for client in &mut clients {
        client.write_all(head.as_bytes()).expect("sent");
        assert!(read_head(client).starts_with("HTTP/1.1 100"));
    }
    for mut client in clients {
        client.write_all(b"body").expect("sent");
        assert!(read_head(&mut client).starts_with("HTTP/1.1 200"));
    }
    for path in ["/count", "/grow?mib=8", "/count", "/trap", "/count"] {
        let response = get(path).expect(path);
        assert!(path != "/count" || response == "1\n200", "a reused slot has no earlier state: {response}");
    }
}

#[test]
fn instances_are_reused_on_request() {
    let Some(_site) = serve("husk.dev/http-requests-per-instance: '100000'", "32Mi") else { return };
    let counts: Vec<_> = (0..20).flat_map(|_| get("/count")).collect();
    assert!(counts.iter().any(|count| count != "1\n200"), "{counts:?}");
    assert!(get("/trap").is_ok_and(|response| response.ends_with("500")));
    assert_eq!(get("/").as_deref(), Ok("hello\n200"));
}

#[test]
fn termination_drains_requests() {
    let Some(mut site) = serve("", "32Mi") else { return };
    let (mut idle, mut busy) = (begin("/"), connect("127.0.0.1:8001"));
    assert!(read_head(&mut idle).starts_with("HTTP/1.1 200"));
    write!(busy, "POST /length HTTP/1.1\r\nHost: web\r\nExpect: 100-continue\r\nContent-Length: 4\r\n\r\n")
        .expect("sent");
    assert!(read_head(&mut busy).starts_with("HTTP/1.1 100"));
    let finalizer = serde_json::json!({"metadata": {"finalizers": ["example.com/keep"]}});
    site.send("PATCH", "/api/v1/namespaces/default/pods/web", &finalizer).ok();
    site.delete("web");
    idle.read_to_end(&mut Vec::new()).expect("an idle connection is closed");
    assert!(get("/").is_err(), "no new connections are served");
    busy.write_all(b"body").expect("sent");
    let mut response = String::new();
    busy.read_to_string(&mut response).expect("a response");
    assert!(response.starts_with("HTTP/1.1 200") && response.contains("4\n"), "{response}");
    let exit_code = |pod: &Value| pod["status"]["containerStatuses"][0]["state"]["terminated"]["exitCode"].as_i64();
    assert_eq!(exit_code(&site.pod_until("web", |pod| exit_code(pod).is_some())), Some(0));
}

#[test]
fn kill_ends_a_server_with_stuck_requests() {
    let Some(mut site) = serve("", "32Mi") else { return };
    let (_spinning, mut unread) = (begin("/spin"), begin("/flood"));
    assert!(read_head(&mut unread).starts_with("HTTP/1.1 200"));
    site.husk_stdout(&["delete", "pod", "web", "--grace-period", "1"]);
    site.wait_until_gone("web");
}

#[test]
fn unusable_settings_fail_the_container() {
    let Some(mut site) = Site::start("") else { return };
    site.apply(&pod("tiny", "tiny", "restartPolicy: Never", "image: hello-http, resources: {limits: {memory: 128Ki}}"));
    site.pod_until("tiny", |pod| pod["status"]["containerStatuses"][0]["state"]["terminated"]["reason"] == "OOMKilled");
    site.apply(&pod("odd, annotations: {husk.dev/http-concurrency: many}", "odd", "", "image: hello-http"));
    site.event("odd", "Failed", "husk.dev/http-concurrency: \"many\" is not valid; use a number from 1 to 1024");
}
