//! The cost of a request grows in proportion to its size. The measure is the total of the allocated bytes. It includes
//! the server's, which runs on the test's thread.

use husk_test_support::counting::total_bytes;
use serde_json::{Value, json};

use crate::it::client::{APPLY, Client, JSON_PATCH, MERGE, STRATEGIC};
use crate::it::server::Server;

const MAPS: &str = "/api/v1/namespaces/default/configmaps";
const PODS: &str = "/api/v1/namespaces/default/pods";
const TEMPLATES: &str = "/api/v1/namespaces/default/podtemplates";

/// Asserts that four times the size costs less than six times as much. A quadratic cost would approach sixteen.
async fn assert_linear(size: usize, requests: impl AsyncFn(&Client, usize)) {
    let mut costs = Vec::new();
    for size in [size, 4 * size] {
        let server = Server::start().await;
        let before = total_bytes();
        requests(&server.client(), size).await;
        costs.push(total_bytes() - before);
        server.shut_down().await;
    }
    assert!(costs[1] < 6 * costs[0], "allocated bytes: {costs:?}");
}

fn list(size: usize, item: impl Fn(String) -> Value) -> Value {
    (0..size).map(|index| item(format!("n{index}"))).collect()
}

fn template(size: usize, value: &str) -> Value {
    let env = list(size, |name| json!({"name": name, "value": value}));
    json!({"template": {"spec": {"containers": [{"name": "c", "image": "i", "env": env}]}}})
}

#[tokio::test]
async fn long_key_over_many_fields() {
    assert_linear(200, async |client, size| {
        let long = format!(r#"k:{{"name":"{}"}}"#, "k".repeat(100 * size));
        let env: Value = (0..size).map(|index| (format!(r#"k:{{"name":"n{index}"}}"#), json!({}))).collect();
        let fields = json!({"f:template": {"f:spec": {"f:containers": {long: {"f:env": env}}}}});
        let entry = json!({"manager": "a", "operation": "Apply", "apiVersion": "v1", "fieldsType": "FieldsV1", "fieldsV1": fields});
        client.patch(&format!("{TEMPLATES}/t?fieldManager=a"), APPLY, &template(0, "")).await.ok();
        client.patch(&format!("{TEMPLATES}/t"), MERGE, &json!({"metadata": {"managedFields": [entry]}})).await.ok();

        let mut applied = template(size, "1");
        applied["template"]["spec"]["containers"][0]["name"] = "k".repeat(100 * size).into();
        let (code, _, message) = client.patch(&format!("{TEMPLATES}/t?fieldManager=b"), APPLY, &applied).await.error();
        assert_eq!((code, message.lines().count()), (409, 101));
        assert!(message.starts_with(&format!("Apply failed with {size} conflicts")));
    })
    .await;
}

#[tokio::test]
async fn several_managers_of_a_long_list() {
    assert_linear(150, async |client, size| {
        let path = |manager: &str| format!("{TEMPLATES}/t?fieldManager={manager}");
        client.patch(&path("a"), APPLY, &template(size, "1")).await.ok();
        client.patch(&path("b"), APPLY, &template(size, "1")).await.ok();
        client.patch(&path("c"), STRATEGIC, &template(size, "2")).await.ok();
        client.patch(&path("b&force=true"), APPLY, &template(size, "3")).await.ok();
        client.patch(&path("a"), APPLY, &template(0, "")).await.ok();

        let last = client.patch(&path("b"), APPLY, &template(1, "3")).await.ok();
        assert_eq!(last["template"]["spec"]["containers"][0]["env"], json!([{"name": "n0", "value": "3"}]));
    })
    .await;
}

#[tokio::test]
async fn errors_that_quote_a_long_name() {
    assert_linear(100, async |client, size| {
        let long = "x".repeat(1000 * size);
        let mut owners = list(size, |name| json!({"name": name, "controller": true}));
        owners[0]["name"] = long.as_str().into();
        let pod = json!({
            "metadata": {"name": long, "ownerReferences": owners},
            "spec": {
                "volumes": list(size, |name| json!({"name": name, "ephemeral": {}})),
                "resourceClaims": [{"name": long}],
                "containers": [{"name": "c", "resources": {"claims": list(size, |name| json!({"name": name}))}}],
            },
        });

        let status = client.post(PODS, &pod).await.json();
        assert_eq!(status["details"]["causes"].as_array().map(Vec::len), Some(100));
    })
    .await;
}

#[tokio::test]
async fn update_of_a_pod_with_many_tolerations() {
    assert_linear(100, async |client, size| {
        let mut pod = crate::it::server::shell_pod("p", "true");
        pod["spec"]["tolerations"] = list(size, |key| json!({"key": key, "operator": "Exists"}));
        client.post(PODS, &pod).await.ok();
        client.patch(&format!("{PODS}/p?dryRun=All"), MERGE, &json!({"spec": {"activeDeadlineSeconds": 9}})).await.ok();
    })
    .await;
}

#[tokio::test]
async fn yaml_merge_keys_and_tags() {
    assert_linear(200, async |client, size| {
        let send = async |text: String| client.send("POST", MAPS, &[("content-type", "application/yaml")], text).await;
        let long = "x".repeat(100 * size);
        send(format!("metadata: {{name: m}}\ndata:\n  a: {long}\n{}", "  <<: {a: b}\n".repeat(size))).await.ok();

        let (_, _, message) = send(format!("%TAG ! {long}\n--- [{}]", "!a [],".repeat(size))).await.error();
        assert!(message.contains("%TAG directives"), "{message}");
    })
    .await;
}

#[tokio::test]
async fn small_body_cannot_decode_to_a_huge_object() {
    let server = Server::start().await;
    let pod = json!({"metadata": {"name": "p"}, "spec": {"containers": vec![json!({}); 30_000]}});
    let (code, _, message) = server.client().post(PODS, &pod).await.error();
    assert!(code == 400 && message.contains("MiB of memory"), "{message}");
}

#[tokio::test]
async fn patches_cannot_outgrow_the_limits() {
    let server = Server::start().await;
    let client = server.client();
    let path = format!("{TEMPLATES}/t?fieldManager=a");
    let stored = client.patch(&path, APPLY, &template(1, &"x".repeat(2 << 20))).await.ok();

    let container = "/template/spec/containers/0";
    let copy = json!([{"op": "copy", "from": format!("{container}/env/0"), "path": format!("{container}/env/-")}]);
    assert_eq!(client.patch(&path, JSON_PATCH, &copy).await.code, 413);

    let deepen = (1..128).map(|levels| json!({"op": "add", "path": "/a".repeat(levels), "value": {}})).collect();
    assert_eq!(client.patch(&path, JSON_PATCH, &deepen).await.code, 422);
    assert!(client.get(&path).await.ok() == stored);
}

#[tokio::test]
async fn conditions_of_a_pod_are_limited() {
    let server = Server::start().await;
    server.client().post(PODS, &crate::it::server::shell_pod("p", "true")).await.ok();
    for (count, code) in [(200, 200), (300, 413)] {
        let patch = json!({"status": {"conditions": list(count, |name| json!({"type": name, "status": "True"}))}});
        assert_eq!(server.client().patch(&format!("{PODS}/p/status"), STRATEGIC, &patch).await.code, code);
    }
}

#[tokio::test]
async fn mirroring_of_many_addresses_and_ports() {
    assert_linear(60, async |client, size| {
        let addresses: Value = (1..=size).map(|host| json!({"ip": format!("192.0.2.{host}")})).collect();
        let subset = json!({"addresses": addresses, "ports": list(size, |name| json!({"name": name, "port": 1}))});
        let endpoints = json!({"metadata": {"name": "s"}, "subsets": [subset]});
        client.post("/api/v1/namespaces/default/endpoints", &endpoints).await.ok();
        let service = json!({"metadata": {"name": "s"}, "spec": {"clusterIP": "None"}});
        client.post("/api/v1/namespaces/default/services", &service).await.ok();

        let slices = "/apis/discovery.k8s.io/v1/endpointslices?watch=1&labelSelector=kubernetes.io/service-name=s";
        assert_eq!(client.follow(slices, "application/json").await.event().await.0, "ADDED");
    })
    .await;
}

#[tokio::test]
async fn reading_and_serving_an_object_builds_no_tree() {
    let objects = husk_apiserver::Objects::new(std::sync::Arc::new(husk_apiserver::Memory::default()));
    let key = husk_apiserver::POD_TEMPLATES.key("default", "t");
    objects.insert(&key, template(1000, "1")).await.expect("stored");

    let before = total_bytes();
    let json = objects.read(&key).await.expect("readable").expect("an object").to_json();
    let copies = (total_bytes() - before) as f64 / json.len() as f64;
    assert!(copies < 4.0, "{copies}");
}

#[tokio::test]
async fn streamed_list_is_complete_and_can_be_continued() {
    let server = Server::start().await;
    let client = server.client();
    let mut created = Vec::new();
    for name in ["a", "b", "c", "d"] {
        let map = json!({"metadata": {"name": name, "labels": {"large": ""}}, "data": {"a": name.repeat(150_000)}});
        created.push(client.post(MAPS, &map).await.ok());
    }

    let first = client.get(&format!("{MAPS}?labelSelector=large&limit=3")).await.ok();
    let token = first["metadata"]["continue"].as_str().expect("a token");
    let second = client.get(&format!("{MAPS}?labelSelector=large&continue={token}")).await.ok();
    assert!(first["items"] == json!(created[..3]) && second["items"] == json!(created[3..]));
}
