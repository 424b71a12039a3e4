//! The routes of the status page. The system tests in `browser` use the page itself.

use std::net::TcpStream;
use std::os::unix::net::UnixStream;

use husk_test_support::client::send_request_over;
use husk_test_support::world::{World, shell};
use serde_json::json;

#[test]
fn page_is_served_with_a_policy() {
    let world = World::with_empty_cache(&[]);
    for path in ["/ui", "/ui/"] {
        let page = world.get(path).expect("a response");
        assert!(page.code == 200 && page.body.starts_with("<!doctype html>"), "{page:?}");
        assert!(page.head.contains("content-security-policy: default-src 'none';"), "{}", page.head);
        assert!(!page.head.contains("unsafe-") && !page.body.contains("edge-7"));
    }
    assert_eq!(world.send("POST", "/ui/", &json!({})).code, 405);
    assert_eq!(world.get("/ui/main.js").expect("a response").code, 404);
}

#[test]
fn logged_address_leads_to_the_page() {
    let mut world = World::with_empty_cache(&["--listen", "127.0.0.1:0"]);
    let address = world.until("the agent logs its address", |world| {
        Some(world.log().split_once(" url=http://")?.1.split_once('\n')?.0.to_owned())
    });
    TcpStream::connect(address).expect("the log has the allocated port");

    for (accept, code) in [("text/html,*/*", 302), ("*/*", 302), ("application/json, */*", 404)] {
        let stream = UnixStream::connect(world.path("husk.sock")).expect("connected");
        let root = send_request_over(stream, &format!("Accept: {accept}\r\n"), "GET", "/", None).expect("a response");
        assert_eq!((root.code, root.head.contains("location: ui/")), (code, code == 302), "{root:?}");
    }
}

#[test]
fn status_needs_the_right_to_list_pods() {
    let world = World::with_empty_cache(&[]);
    let account = "/api/v1/namespaces/default/serviceaccounts/default";
    let request = json!({"apiVersion": "authentication.k8s.io/v1", "kind": "TokenRequest", "spec": {}});
    let token = world.send("POST", &format!("{account}/token"), &request).ok();
    let header = format!("Authorization: Bearer {}\r\n", token["status"]["token"].as_str().expect("a token"));
    let codes = |world: &World| {
        ["/ui/", "/ui/status", "/husk/diagnostics"].map(|path| {
            let stream = UnixStream::connect(world.path("husk.sock")).expect("connected");
            send_request_over(stream, &header, "GET", path, None).expect("a response").code
        })
    };
    assert_eq!(codes(&world), [200, 403, 403]);
    let binding = json!({
        "apiVersion": "rbac.authorization.k8s.io/v1", "kind": "ClusterRoleBinding", "metadata": {"name": "technician"},
        "roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": "view"},
        "subjects": [{"kind": "ServiceAccount", "namespace": "default", "name": "default"}],
    });
    world.send("POST", "/apis/rbac.authorization.k8s.io/v1/clusterrolebindings", &binding).ok();
    assert_eq!(codes(&world), [200, 200, 403]);
}

#[test]
fn status_has_usage_history() {
    let mut world = World::new(&[]);
    world.create("web", &shell("sleep 100000"));
    let status = world.until("a sample", |world| {
        let status = world.get("/ui/status")?.ok();
        (status["podUsage"]["default/web"].is_array() && status["usage"]["points"][0].is_array()).then_some(status)
    });
    assert!(status["name"] == "edge-7" && status["cluster"]["state"] == "Standalone", "{status}");
    assert!(status["time"]["known"].is_boolean() && status["disk"]["capacity"].is_u64(), "{status}");
    let usage = |query: &str| world.get(&format!("/ui/status{query}")).expect("a response").ok()["usage"].clone();
    for (query, step) in [("", 10), ("?pod=default/web", 60)] {
        let usage = usage(query);
        let newest = usage["points"].as_array().and_then(|points| points.last()).expect("a point");
        assert!(usage["stepSeconds"] == step && newest[2].as_u64() > Some(0), "{usage}");
    }
    assert!(usage("?pod=default/other").is_null());
}
