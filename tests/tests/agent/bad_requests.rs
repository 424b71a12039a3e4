//! Malformed and malicious API requests.

use std::io::{Read, Write};
use std::os::unix::net::UnixStream;
use std::time::Duration;

use husk_test_support::husk::{BAD_INPUT, FAILED, command};
use husk_test_support::world::{PODS, World, shell};
use serde_json::json;

const CONFIG_MAPS: &str = "/api/v1/namespaces/default/configmaps";
const GIGABYTE: u64 = 1 << 30;

/// Sends a 1 GiB ConfigMap, with a content length or chunked. Returns the status line of the response, if there is one.
fn send_huge_config_map(world: &World, chunked: bool) -> String {
    let mut stream = UnixStream::connect(world.path("husk.sock")).expect("the agent is listening");
    stream.set_read_timeout(Some(Duration::from_secs(60))).expect("a timeout");
    let length = if chunked { "Transfer-Encoding: chunked".into() } else { format!("Content-Length: {GIGABYTE}") };
    let head =
        format!("POST {CONFIG_MAPS} HTTP/1.1\r\nHost: husk\r\nContent-Type: application/json\r\n{length}\r\n\r\n");
    stream.write_all(head.as_bytes()).expect("the headers are written");
    let mut piece = br#"{"apiVersion":"v1","kind":"ConfigMap","metadata":{"name":"long"},"data":{"a":""#.to_vec();
    let mut sent = 0;
    while sent < GIGABYTE {
        piece.resize(1 << 16, b'x');
        let framed = match chunked {
            true => [format!("{:x}\r\n", piece.len()).as_bytes(), &piece, b"\r\n"].concat(),
            false => piece.clone(),
        };
        // The server may stop reading once it has rejected the request.
        if stream.write_all(&framed).is_err() {
            break;
        }
        sent += piece.len() as u64;
        piece.clear();
    }
    assert!(sent < GIGABYTE / 4, "the server read {sent} bytes");
    let mut response = Vec::new();
    let _ = stream.read_to_end(&mut response);
    String::from_utf8_lossy(&response).lines().next().unwrap_or_default().to_owned()
}

#[test]
fn gigabyte_config_map_is_rejected_in_bounded_memory() {
    let mut world = World::new(&[]);
    world.create("web", &shell("sleep 100000"));
    world.wait_until_running("web");
    let before = world.peak_memory();
    for chunked in [false, true] {
        let response = send_huge_config_map(&world, chunked);
        assert!(response.contains(" 413 "), "{response:?}");
    }
    let long = world.path("manifests/long.yaml");
    let file = std::fs::File::create(&long).expect("a file");
    file.set_len(GIGABYTE).expect("a sparse file");
    world.until("the file is logged", |world| world.log().contains("long.yaml").then_some(()));
    let mut apply = command();
    apply.args(["apply", "-f"]).arg(&long).arg("--socket").arg(world.path("husk.sock"));
    let applied = apply.output().expect("husk starts");
    let stderr = String::from_utf8_lossy(&applied.stderr);
    assert!(matches!(applied.status.code(), Some(BAD_INPUT | FAILED)), "{stderr}");
    assert!(stderr.contains("long.yaml") && stderr.contains("longer than"), "{stderr}");
    let growth = world.peak_memory() - before;
    assert!(growth < 64 << 20, "peak memory grew by {growth} bytes");
    world.wait_until_running("web");
}

#[test]
fn names_cannot_traverse_paths() {
    let mut world = World::new(&[]);
    let long = "x".repeat(70_000);
    let names = ["../x", "..", ".", "a/../../x", "/etc/x", "a\0b", "-", "A", "a b", "ä", &long[..300], &long[..60_000]];
    for name in names {
        for (path, object) in [
            (PODS, json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": shell("true")})),
            (CONFIG_MAPS, json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}})),
            (
                CONFIG_MAPS,
                json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "c"}, "data": {name: "x"}}),
            ),
            ("/api/v1/namespaces", json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name}})),
        ] {
            // ConfigMap keys allow more characters than names do.
            let is_key = !object["data"].is_null() && ["-", "A"].contains(&name);
            let response = world.send("POST", path, &object);
            let expected: &[u16] = if is_key { &[201, 409] } else { &[400, 422] };
            assert!(expected.contains(&response.code), "{path} {name:?}: {response:?}");
        }
        let mut spec = shell("true");
        spec["volumes"] = json!([{"name": name, "emptyDir": {}}]);
        let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "volumes"}, "spec": spec});
        if name != "-" {
            assert_eq!(world.send("POST", PODS, &pod).code, 422, "{name:?}");
        }
    }
    for path in ["..%2f..%2fetc", "%2e%2e", "%2e%2e%2fx", "a%00b", "%00", "%ff", "%", "%2", "..", &long[..60_000]] {
        for (method, body) in [("GET", None), ("DELETE", None), ("PUT", Some(())), ("PATCH", Some(()))] {
            let body = body.map(|()| json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {}}));
            let path = format!("{CONFIG_MAPS}/{path}");
            let response =
                husk_test_support::client::send_request(&world.path("husk.sock"), method, &path, body.as_ref())
                    .expect("a response");
            assert!((400..500).contains(&response.code), "{method} {path}: {response:?}");
        }
    }
    let log = world.get(&format!("{PODS}/..%2f..%2fstate/log?container=..%2fx")).expect("a response");
    assert_eq!(log.code, 404);
    // A client cannot choose the UID, which is used as a directory name.
    let mut spec = shell("sleep 100000");
    spec["volumes"] = json!([{"name": "data", "emptyDir": {}}]);
    let pod = json!({
        "apiVersion": "v1", "kind": "Pod", "spec": spec,
        "metadata": {"name": "web", "uid": "../../../escaped"},
    });
    world.send("POST", PODS, &pod).ok();
    let pod = world.wait_until_running("web");
    let uid = pod["metadata"]["uid"].as_str().expect("a uid");
    assert!(!uid.contains('/'), "{uid}");
    assert!(!world.path("escaped").exists() && world.data.join("pods").join(uid).is_dir());
}
