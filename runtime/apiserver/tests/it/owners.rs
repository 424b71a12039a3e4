//! Field management where Husk has needs of its own: objects from earlier releases, flash wear and manifest files.
//! The agent's test `differential` compares everything else with kube-apiserver.

use husk_apiserver::{DEPLOYMENTS, Resource, SERVICES};
use serde_json::{Value, json};

use crate::it::client::{APPLY, MERGE};
use crate::it::server::Server;

const WEB: &str = "/apis/apps/v1/namespaces/default/deployments/web";
const SERVICE: &str = "/api/v1/namespaces/default/services/web";
const LONG_AGO: &str = "2001-01-01T00:00:00Z";

fn deployment(pod: Value) -> Value {
    let template = json!({"metadata": {"labels": {"app": "web"}}, "spec": pod});
    json!({"spec": {"selector": {"matchLabels": {"app": "web"}}, "template": template}})
}

fn with_container(mut container: Value) -> Value {
    container["name"] = "c".into();
    container["image"] = "i".into();
    deployment(json!({"containers": [container]}))
}

/// Changes the stored object `web` without the registry.
async fn rewrite(server: &Server, resource: &Resource, change: impl Fn(&mut Value)) {
    let key = resource.key("default", "web");
    let changed = server.api.registry().objects().update(&key, |object| {
        change(object);
        true
    });
    changed.await.expect("written");
}

/// Gives the manager `m` the fields that an earlier release has recorded.
async fn set_fields(server: &Server, resource: &Resource, fields: Value) {
    rewrite(server, resource, |object| object["metadata"]["managedFields"][0]["fieldsV1"] = fields.clone()).await;
}

#[tokio::test]
async fn port_list_of_an_earlier_release_is_owned_by_item() {
    let server = Server::start().await;
    let apply = async |manager: &str, ports: Value| {
        let service = json!({"spec": {"type": "NodePort", "ports": ports}});
        server.client().patch(&format!("{SERVICE}?fieldManager={manager}"), APPLY, &service).await
    };
    let first = apply("m", json!([{"name": "a", "port": 1}, {"name": "b", "port": 2}])).await.ok();
    set_fields(&server, &SERVICES, json!({"f:spec": {"f:type": {}, "f:ports": {}}})).await;

    assert_eq!(apply("other", json!([{"name": "c", "port": 2}])).await.code, 409);
    let node_port = &first["spec"]["ports"][1]["nodePort"];
    assert_eq!(
        apply("m", json!([{"name": "c", "port": 2}])).await.ok()["spec"]["ports"],
        json!([{"name": "c", "port": 2, "protocol": "TCP", "targetPort": 2, "nodePort": node_port}])
    );
}

#[tokio::test]
async fn partial_keys_and_atomic_maps_of_an_earlier_release_are_pruned() {
    let server = Server::start().await;
    let path = format!("{WEB}?fieldManager=m");
    let spread = json!([{"topologyKey": "zone", "whenUnsatisfiable": "DoNotSchedule", "maxSkew": 1}]);
    let containers = json!([{"name": "c", "image": "i"}]);
    let full = json!({"containers": containers, "nodeSelector": {"a": "b"}, "topologySpreadConstraints": spread});
    server.client().patch(&path, APPLY, &deployment(full)).await.ok();

    let item = json!({".": {}, "f:maxSkew": {}, "f:topologyKey": {}, "f:whenUnsatisfiable": {}});
    let pod =
        json!({"f:nodeSelector": {"f:a": {}}, "f:topologySpreadConstraints": {r#"k:{"topologyKey":"zone"}"#: item}});
    set_fields(&server, &DEPLOYMENTS, json!({"f:spec": {"f:template": {"f:spec": pod}}})).await;

    let other = json!({"spec": {"template": {"spec": {"nodeSelector": {"c": "d"}}}}});
    assert_eq!(server.client().patch(&format!("{WEB}?fieldManager=other"), APPLY, &other).await.code, 409);
    let pruned = server.client().patch(&path, APPLY, &with_container(json!({}))).await.ok();
    let pod = &pruned["spec"]["template"]["spec"];
    assert!(pod["nodeSelector"].is_null() && pod["topologySpreadConstraints"].is_null(), "{pod}");
}

#[tokio::test]
async fn template_of_an_earlier_release_is_not_respelled() {
    let server = Server::start().await;
    let env = json!([{"name": "A", "valueFrom": {"resourceFieldRef": {"resource": "limits.cpu"}}}]);
    let manifest = with_container(json!({"env": env}));
    server.client().patch(&format!("{WEB}?fieldManager=m"), APPLY, &manifest).await.ok();
    rewrite(&server, &DEPLOYMENTS, |object| {
        object["metadata"].as_object_mut().expect("metadata").remove("managedFields");
        object["spec"]["template"]["spec"]["containers"][0]["env"] = env.clone();
    })
    .await;
    let before = server.client().get(WEB).await.ok();

    let labelled = server.client().patch(WEB, MERGE, &json!({"metadata": {"labels": {"a": "b"}}})).await.ok();
    assert_eq!(labelled["spec"], before["spec"]);
    assert_eq!(labelled["metadata"]["generation"], 1);
    assert!(labelled["metadata"]["managedFields"].is_null());

    let scaled = json!({"spec": {"replicas": 2}});
    let (code, _, message) = server.client().patch(&format!("{WEB}?fieldManager=m"), APPLY, &scaled).await.error();
    assert!(code == 409 && message.contains("before-first-apply"), "{message}");
    assert_eq!(server.client().patch(&format!("{WEB}?fieldManager=husk"), APPLY, &scaled).await.code, 200);
}

#[tokio::test]
async fn repeated_status_write_leaves_the_metadata_alone() {
    let server = Server::start().await;
    server.client().patch(&format!("{WEB}?fieldManager=m"), APPLY, &with_container(json!({}))).await.ok();
    for media_type in [APPLY, MERGE] {
        let write = async |replicas: u32| {
            let status = json!({"status": {"replicas": replicas}});
            let force = if media_type == APPLY { "&force=true" } else { "" };
            server.client().patch(&format!("{WEB}/status?fieldManager=s{force}"), media_type, &status).await.ok()
        };
        write(1).await;
        rewrite(&server, &DEPLOYMENTS, |object| {
            let entries = object["metadata"]["managedFields"].as_array_mut().expect("entries");
            entries.iter_mut().for_each(|entry| entry["time"] = LONG_AGO.into());
        })
        .await;

        let before = server.client().get(WEB).await.ok();
        let after = write(2).await;
        assert_eq!(after["status"]["replicas"], 2);
        assert_eq!(after["metadata"]["managedFields"], before["metadata"]["managedFields"], "{media_type}");
    }
}

#[tokio::test]
async fn only_husk_may_apply_a_repeated_variable() {
    let server = Server::start().await;
    let apply = async |manager: &str, values: &[&str]| {
        let env: Value = values.iter().map(|value| json!({"name": "A", "value": value})).collect();
        let manifest = with_container(json!({"env": env}));
        (server.client().patch(&format!("{WEB}?fieldManager={manager}"), APPLY, &manifest).await, env)
    };
    assert!(apply("helm", &["1", "2"]).await.0.error().2.ends_with(r#".env: duplicate entries for key [name="A"]"#));

    for values in [&["1", "2"][..], &["1", "3", "4"], &["5"], &["6", "7"]] {
        let (reply, env) = apply("husk", values).await;
        assert_eq!(reply.ok()["spec"]["template"]["spec"]["containers"][0]["env"], env);
    }
    assert!(apply("husk", &[]).await.0.ok()["spec"]["template"]["spec"]["containers"][0]["env"].is_null());
}

#[tokio::test]
async fn metadata_in_a_status_write_is_validated() {
    let server = Server::start().await;
    server.client().patch(&format!("{WEB}?fieldManager=m"), APPLY, &with_container(json!({}))).await.ok();
    let patch = json!({"metadata": {"annotations": {"not a key": "x"}}});
    assert_eq!(server.client().patch(&format!("{WEB}/status"), MERGE, &patch).await.code, 422);
}

#[tokio::test]
async fn errors_have_the_forms_of_kubernetes() {
    let server = Server::start().await;
    let client = server.client();
    let context = json!({"sysctls": [{"name": "foo-", "value": "1"}]});
    let pod = json!({"metadata": {"name": "p"}, "spec": {"securityContext": context, "containers": [{"name": "c", "image": "i"}]}});
    let message = client.post("/api/v1/namespaces/default/pods", &pod).await.error().2;
    assert!(message.contains(r#"sysctls[0].name: Invalid value: "foo-": must have"#), "{message}");

    let maps = "/api/v1/namespaces/default/configmaps?fieldValidation=Strict";
    let message = client.send("POST", maps, &[], r#"{"typo": 1, "data": {}, "data": {}}"#).await.error().2;
    assert!(message.ends_with(r#"unknown field "typo", duplicate field "data""#), "{message}");

    let reviews = "/apis/authentication.k8s.io/v1/selfsubjectreviews";
    let table = [("accept", "application/json;as=Table;v=v1;g=meta.k8s.io")];
    assert_eq!(client.send("POST", reviews, &table, "{}").await.code, 406);
}
