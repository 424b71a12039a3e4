//! Authorization, impersonation and the built-in roles.

use husk_apiserver::RESOURCES;
use husk_kubectl::Kubectl;
use husk_prerequisites::kubectl;
use husk_test_support::async_wait::until;
use serde_json::{Value, json};

use super::{DEFAULT, RBAC, Secured, binding, role, words};
use crate::it::client::{APPLY, Client, MERGE};
use crate::it::server::pod;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn kubectl_manages_and_obeys_roles() {
    for program in kubectl::oldest_and_newest() {
        let secured = Secured::start().await;
        let kubectl = Kubectl::new(&program, secured.server.address);
        let run = async |line: &str| kubectl.run(&words(line)).await;
        run("create configmap settings").await.ok();
        let denied = run("--as nobody delete configmap settings").await.failed();
        let expected = "configmaps \"settings\" is forbidden: User \"nobody\" cannot delete resource \"configmaps\" in \
                        API group \"\" in the namespace \"default\"";
        assert!(denied.contains(expected), "{denied}");
        run("create role reader --verb=get,list --resource=configmaps").await.ok();
        run("create rolebinding readers --role=reader --group=staff").await.ok();
        assert!(run("--as ann --as-group staff get configmaps").await.ok().contains("kube-root-ca.crt"));
        assert_eq!(run("--as ann --as-group staff auth can-i list configmaps").await.out, "yes\n");
        assert_eq!(run("--as ann --as-group staff auth can-i list configmaps -n kube-system").await.out, "no\n");
        let rules = run("--as ann --as-group staff auth can-i --list").await.ok();
        assert!(rules.contains("configmaps") && rules.contains("[/version]"), "{rules}");
        let whoami = run("--as ann --as-uid 7 auth whoami").await;
        // The oldest kubectl knows only the beta version of SelfSubjectReview.
        if run("version --client -o json").await.ok().contains("\"v1.27.") {
            assert_ne!(whoami.code, 0);
        } else {
            assert_eq!(words(&whoami.ok().replace('\n', " ")).iter().filter(|w| ["ann", "7"].contains(w)).count(), 2);
        }
        let table = run("get rolebindings,clusterroles -o wide").await.ok();
        assert!(table.contains("Role/reader") && table.contains("staff") && table.contains("CREATED AT"), "{table}");
        secured.shut_down().await;
    }
}

#[tokio::test]
async fn every_route_denies_a_user_without_roles() {
    let secured = Secured::start().await;
    let mut paths = vec!["/metrics".to_owned(), "/readyz/ping".into(), "/api/v1/watch/secrets".into()];
    for resource in RESOURCES.iter().filter(|resource| !resource.kind.starts_with("SelfSubject")) {
        let root = if resource.group.is_empty() { "api" } else { "apis" };
        let scope = if resource.namespaced { "/namespaces/default" } else { "" };
        let path = format!("/{root}/{}{scope}/{}", resource.api_version(), resource.plural);
        paths.extend(resource.subresources.iter().map(|subresource| format!("{path}/x/{}", subresource.name)));
        paths.extend([format!("{path}/x"), format!("{path}?watch=true"), path.replace('/', "//")]);
    }
    for path in &paths {
        for method in ["GET", "POST", "PUT", "PATCH", "DELETE"] {
            assert_eq!(secured.send_as("nobody", method, path, &Value::Null).await.code, 403, "{method} {path}");
        }
    }
    for path in ["/version/", "/api", "/apis/policy/v1", "/openapi/v3", "/readyz"] {
        assert_eq!(secured.send_as("nobody", "GET", path, &Value::Null).await.code, 200, "{path}");
    }
    let message = async |path| secured.send_as("nobody", "GET", path, &Value::Null).await.error().2;
    assert_eq!(message("/metrics").await, "forbidden: User \"nobody\" cannot get path \"/metrics\"");
    let expected =
        "nodes is forbidden: User \"nobody\" cannot list resource \"nodes\" in API group \"\" at the cluster scope";
    assert_eq!(message("/api/v1/nodes").await, expected);
    secured.shut_down().await;
}

#[tokio::test]
async fn built_in_roles_build_on_each_other() {
    let secured = Secured::start().await;
    let users = ["view", "edit", "admin"];
    for user in users {
        secured.bind(user, user).await;
    }
    for (method, path, first_allowed) in [
        ("GET", format!("{DEFAULT}/pods/x/log"), 0),
        ("GET", DEFAULT.into(), 0),
        ("GET", format!("{DEFAULT}/secrets"), 1),
        ("GET", format!("{DEFAULT}/pods/x/exec"), 1),
        ("DELETE", "/apis/apps/v1/namespaces/default/deployments/x".into(), 1),
        ("GET", format!("{RBAC}/namespaces/default/roles"), 2),
        ("GET", "/api/v1/pods".into(), 3),
        ("GET", "/api/v1/namespaces/kube-system/pods".into(), 3),
        ("DELETE", DEFAULT.into(), 3),
    ] {
        for (rank, user) in users.into_iter().enumerate() {
            let reply = secured.send_as(user, method, &path, &Value::Null).await;
            let is_denied = reply.code == 403 && reply.error().2.contains("cannot");
            assert_eq!(is_denied, rank < first_allowed, "{user} {method} {path}");
        }
    }
    secured.shut_down().await;
}

#[tokio::test]
async fn rules_restrict_names_and_verbs() {
    let secured = Secured::start().await;
    let rules = json!([
        {"verbs": ["get", "list", "patch"], "apiGroups": [""], "resources": ["configmaps"], "resourceNames": ["own"]},
        {"verbs": ["get"], "apiGroups": [""], "resources": ["*/log", "pods/exec"]},
    ]);
    secured.grant("ann", rules).await;
    for (path, code) in [
        ("configmaps/own", 404),
        ("configmaps/other", 403),
        ("configmaps", 403),
        ("configmaps?fieldSelector=metadata.name%3Down", 200),
        ("configmaps?fieldSelector=metadata.name!%3Down", 403),
        ("configmaps?fieldSelector=metadata.name%3Down&watch=1", 403),
        ("pods/x/log", 404),
        ("pods/x/exec", 403),
        ("pods/x", 403),
    ] {
        assert_eq!(
            secured.send_as("ann", "GET", &format!("{DEFAULT}/{path}"), &Value::Null).await.code,
            code,
            "{path}"
        );
    }
    let (path, headers) =
        (format!("{DEFAULT}/configmaps/own?fieldManager=m"), [("impersonate-user", "ann"), ("content-type", APPLY)]);
    let applied = secured.admin.send("PATCH", &path, &headers, "{apiVersion: v1, kind: ConfigMap}").await;
    assert!(applied.error().2.contains("cannot create resource \"configmaps\""), "{applied:?}");
    secured.shut_down().await;
}

#[tokio::test]
async fn users_grant_only_permissions_that_they_hold() {
    let secured = Secured::start().await;
    secured.bind("ann", "admin").await;
    let create = async |plural: &str, object: Value| {
        secured.send_as("ann", "POST", &format!("{RBAC}/namespaces/default/{plural}"), &object).await
    };
    let reader = |name| role("Role", name, json!([{"verbs": ["get", "list"], "apiGroups": [""], "resources": [name]}]));
    create("roles", reader("secrets")).await.ok();
    create("rolebindings", binding("bob", "edit")).await.ok();
    let expected = "roles.rbac.authorization.k8s.io \"nodes\" is forbidden: user \"ann\" \
                    (groups=[\"system:authenticated\"]) is attempting to grant RBAC permissions not currently held:\n\
                    {APIGroups:[\"\"], Resources:[\"nodes\"], Verbs:[\"get\" \"list\"]}";
    assert_eq!(create("roles", reader("nodes")).await.error().2, expected);
    let path = format!("{RBAC}/namespaces/default/roles/secrets");
    let widened = role("Role", "secrets", json!([{"verbs": ["*"], "apiGroups": [""], "resources": ["secrets"]}]));
    assert_eq!(secured.send_as("ann", "PUT", &path, &widened).await.code, 403);
    assert_eq!(create("rolebindings", binding("ann", "cluster-admin")).await.code, 403);
    assert_eq!(create("rolebindings", binding("ann", "missing")).await.code, 404);
    let rule = json!({"verbs": ["bind", "escalate"], "apiGroups": ["*"], "resources": ["roles", "clusterroles"]});
    secured.grant("ann", json!([rule])).await;
    create("roles", reader("nodes")).await.ok();
    create("rolebindings", binding("ann", "cluster-admin")).await.ok();
    secured.shut_down().await;
}

#[tokio::test]
async fn aggregated_rules_follow_their_sources() {
    let secured = Secured::start().await;
    let mut extra =
        role("ClusterRole", "extra", json!([{"verbs": ["get"], "apiGroups": ["x"], "resources": ["widgets"]}]));
    extra["metadata"]["labels"] = json!({"rbac.authorization.k8s.io/aggregate-to-view": "true"});
    let has_rule = async |expected: bool| {
        let admin = secured.admin.get(&format!("{RBAC}/clusterroles/admin")).await.ok();
        (admin["rules"].to_string().contains("widgets") == expected).then_some(())
    };
    // This label closes a cycle of aggregates.
    let cycle = json!({"metadata": {"labels": extra["metadata"]["labels"]}});
    secured.admin.patch(&format!("{RBAC}/clusterroles/admin"), MERGE, &cycle).await.ok();
    secured.admin.post(&format!("{RBAC}/clusterroles"), &extra).await.ok();
    until("the rule is added", async || has_rule(true).await).await;
    secured.admin.delete(&format!("{RBAC}/clusterroles/extra")).await.ok();
    until("the rule is removed", async || has_rule(false).await).await;
    secured.shut_down().await;
}

#[tokio::test]
async fn restarted_controller_writes_only_missing_objects() {
    let mut secured = Secured::start().await;
    secured.tasks.shutdown().await;
    let last = format!("{RBAC}/clusterrolebindings/system:monitoring");
    secured.admin.delete(&last).await.ok();
    let revision = secured.server.api.objects().storage("configmaps").revision();
    secured.tasks.spawn(secured.server.api.clone().run_access_controller());
    assert_eq!(secured.until_exists(&last).await["metadata"]["resourceVersion"], (revision + 1).to_string());
    secured.shut_down().await;
}

#[tokio::test]
async fn impersonation_is_never_ignored() {
    let secured = Secured::start().await;
    secured.admin.post(&format!("{DEFAULT}/pods"), &pod("web")).await.ok();
    for client in [secured.server.client(), Client::Unix(secured.server.socket())] {
        for (header, value, code) in [
            ("impersonate-user", "nobody", 403),
            ("impersonate-user", "", 400),
            ("impersonate-group", "staff", 400),
            ("impersonate-uid", "7", 400),
            ("impersonate-extra-scope", "a", 400),
            ("impersonate-role", "view", 400),
        ] {
            let reply = client.send("DELETE", &format!("{DEFAULT}/pods/web"), &[(header, value)], "").await;
            assert_eq!(reply.code, code, "{header}");
        }
    }
    let headers = [("impersonate-user", "system:serviceaccount:a:b"), ("impersonate-extra-x.io%2fscope", "s")];
    let review = secured.admin.send("POST", "/apis/authentication.k8s.io/v1/selfsubjectreviews", &headers, "{}").await;
    let groups = ["system:serviceaccounts", "system:serviceaccounts:a", "system:authenticated"];
    let expected = json!({"username": "system:serviceaccount:a:b", "groups": groups, "extra": {"x.io/scope": ["s"]}});
    assert_eq!(review.ok()["status"]["userInfo"], expected);
    secured.shut_down().await;
}

#[tokio::test]
async fn access_reviews_name_the_binding() {
    let secured = Secured::start().await;
    secured.bind("ann", "view").await;
    let review = async |path: &str, spec: Value| {
        secured.admin.post(&format!("/apis/authorization.k8s.io/v1/{path}"), &json!({"spec": spec})).await
    };
    let spec =
        |verb| json!({"user": "ann", "resourceAttributes": {"namespace": "default", "verb": verb, "resource": "pods"}});
    let reason = "RBAC: allowed by RoleBinding \"ann:view/default\" of ClusterRole \"view\" to User \"ann\"";
    for path in ["subjectaccessreviews", "namespaces/default/localsubjectaccessreviews"] {
        assert_eq!(review(path, spec("get")).await.ok()["status"], json!({"allowed": true, "reason": reason}));
        assert_eq!(review(path, spec("delete")).await.ok()["status"], json!({"allowed": false}));
        assert_eq!(review(path, json!({"user": "ann"})).await.code, 422);
        assert_eq!(review(path, json!({"groups": "staff"})).await.code, 400);
    }
    assert_eq!(review("namespaces/kube-system/localsubjectaccessreviews", spec("get")).await.code, 422);
    secured.shut_down().await;
}

#[tokio::test]
async fn invalid_roles_and_bindings_are_rejected() {
    let secured = Secured::start().await;
    let fields = async |path: &str, object: Value| {
        let status = secured.admin.post(&format!("{RBAC}/{path}"), &object).await.json();
        let causes = status["details"]["causes"].as_array().cloned().unwrap_or_default();
        causes.iter().map(|cause| cause["field"].as_str().unwrap_or_default()).collect::<Vec<_>>().join(" ")
    };
    let broken = role("Role", "a%b", json!([{"verbs": []}, {"verbs": ["get"], "nonResourceURLs": ["/x"]}]));
    let expected = "metadata.name rules[0].apiGroups rules[0].resources rules[0].verbs rules[1].nonResourceURLs";
    assert_eq!(fields("namespaces/default/roles", broken).await, expected);
    let mut broken = binding("ann", "view");
    (broken["kind"], broken["roleRef"]["kind"]) = ("ClusterRoleBinding".into(), "Role".into());
    broken["subjects"] = json!([{"kind": "ServiceAccount", "name": "a"}, {"kind": "Robot", "name": "b"}]);
    assert_eq!(fields("clusterrolebindings", broken).await, "roleRef.kind subjects[0].namespace subjects[1].kind");
    let path = format!("{RBAC}/clusterrolebindings/system:discovery");
    let changed = secured.admin.patch(&path, MERGE, &json!({"roleRef": {"name": "admin"}})).await;
    assert!(changed.error().2.ends_with("cannot change roleRef"));
    secured.shut_down().await;
}
