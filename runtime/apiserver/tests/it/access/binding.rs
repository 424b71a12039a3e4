//! The subresource `binding`. The agent's differential test compares its results and conflicts with kube-apiserver.

use serde_json::{Value, json};

use super::{DEFAULT, Secured};
use crate::it::client::MERGE;
use crate::it::server::{NODE, pod};

#[tokio::test]
async fn binding_is_authorized_and_validated() {
    let secured = Secured::start().await;
    let resources = secured.admin.get("/api/v1").await.ok()["resources"].take();
    let listed = resources.as_array().expect("a list").iter().find(|resource| resource["name"] == "pods/binding");
    assert_eq!(listed.map(|it| json!([it["kind"], it["verbs"]])), Some(json!(["Binding", ["create"]])));

    secured.admin.patch(&format!("/api/v1/nodes/{NODE}"), MERGE, &json!({"spec": {"unschedulable": true}})).await.ok();
    secured.admin.post(&format!("{DEFAULT}/pods"), &pod("web")).await.ok();
    secured.bind("ann", "admin").await;
    secured.grant("scheduler", json!([{"apiGroups": [""], "resources": ["pods/binding"], "verbs": ["create"]}])).await;

    let bind = async |user: &str, metadata: &Value, target: &Value| {
        let binding = json!({"metadata": metadata, "target": target});
        secured.send_as(user, "POST", &format!("{DEFAULT}/pods/web/binding"), &binding).await
    };
    let web = json!({"name": "web", "labels": {"zone": "a"}});
    let node = json!({"name": NODE});
    assert_eq!(bind("ann", &web, &node).await.code, 403);

    for (metadata, target, code, cause) in [
        (&json!({"name": "other"}), &node, 400, "name in URL does not match"),
        (&web, &json!("edge"), 400, "target: invalid type"),
        (&web, &json!({}), 422, "target.name: Required value"),
        (&web, &json!({"kind": "Pod", "name": "a"}), 422, "target.kind: Unsupported value"),
        (&web, &json!({"name": "Not a name"}), 422, "spec.nodeName: Invalid value"),
        (&json!({"name": "web", "labels": {"a": "?"}}), &node, 422, "metadata.labels"),
        (&json!({"name": "web", "annotations": {"kubernetes.io/config.mirror": "a"}}), &node, 422, "only the node"),
    ] {
        let error = bind("scheduler", metadata, target).await.error();
        assert!(error.0 == code && error.2.contains(cause), "{error:?}");
    }

    let reply = bind("scheduler", &web, &node).await;
    assert_eq!((reply.code, reply.warnings()), (201, vec![]));
    let bound = secured.admin.get(&format!("{DEFAULT}/pods/web")).await.ok();
    assert_eq!([&bound["spec"]["nodeName"], &bound["metadata"]["labels"]["zone"]], [NODE, "a"]);

    let (code, _, message) = bind("scheduler", &web, &node).await.error();
    assert!(code == 409 && message.contains("pods/binding \"web\": pod web is already assigned"), "{message}");
    secured.shut_down().await;
}
