//! Pods that call the API with the tokens of their ServiceAccounts.

use husk_test_support::site::{Site, pod};
use serde_json::json;

const DIR: &str = "/var/run/secrets/kubernetes.io/serviceaccount";
const ACCOUNTS: &str = "/api/v1/namespaces/default/serviceaccounts";

/// Returns a script that gets a path with the token in a file.
fn curl(host: &str, token: &str, path: &str) -> String {
    format!("curl -sS --cacert {DIR}/ca.crt -H \"Authorization: Bearer $(cat {token})\" https://{host}{path}")
}

#[test]
fn pod_calls_the_api_as_its_account() {
    let Some(mut site) = Site::start("") else { return };
    let volume = "serviceAccountName: default, volumes: [{name: t, projected: {sources: [\
                  {serviceAccountToken: {path: api}}, {serviceAccountToken: {path: vault, audience: vault}}]}}]";
    let container = "image: busybox, command: [sleep, '100000'], volumeMounts: [{name: t, mountPath: /var/run}]";
    site.run("client", &pod("client", "client", volume, container));
    let token = format!("{DIR}/token");
    let list = curl("kubernetes.default.svc", &token, "/api/v1/namespaces/default/pods");
    site.until_output("client", &list, "system:serviceaccount:default:default\\\" cannot list");
    let binding = json!({
        "apiVersion": "rbac.authorization.k8s.io/v1", "kind": "RoleBinding", "metadata": {"name": "view"},
        "roleRef": {"kind": "ClusterRole", "name": "view"}, "subjects": [{"kind": "ServiceAccount", "name": "default"}],
    });
    site.send("POST", "/apis/rbac.authorization.k8s.io/v1/namespaces/default/rolebindings", &binding).ok();
    site.until_output("client", &list, "PodList");
    for (token, path, expected) in [
        (token.as_str(), "secrets", "Forbidden"),
        ("/var/run/api", "pods", "PodList"),
        ("/var/run/vault", "pods", "Unauthorized"),
        ("/etc/hostname", "pods", "Unauthorized"),
    ] {
        let script = curl("$KUBERNETES_SERVICE_HOST", token, &format!("/api/v1/namespaces/default/{path}"));
        site.until_output("client", &script, expected);
    }
    let files = format!("cat {DIR}/ca.crt {DIR}/namespace {token}");
    let before = site.sh("client", &files).expect("the files");
    let root = site.object("/api/v1/namespaces/default/configmaps/kube-root-ca.crt");
    assert!(before.starts_with(&format!("{}default", root["data"]["ca.crt"].as_str().expect("PEM"))), "{before}");
    site.kill();
    site.start();
    site.until_output("client", &list, "PodList");
    assert_eq!(site.sh("client", &files), Ok(before));
}

#[test]
fn token_follows_the_account() {
    let Some(mut site) = Site::start("") else { return };
    let sleeper = |name: &str| {
        let container = json!({"name": "app", "image": "busybox", "command": ["sleep", "100000"]});
        let spec = json!({"serviceAccountName": name, "containers": [container]});
        json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": spec})
    };
    let account = |name: &str, automount: bool| {
        json!({
            "apiVersion": "v1", "kind": "ServiceAccount", "metadata": {"name": name},
            "automountServiceAccountToken": automount,
        })
    };
    site.send("POST", ACCOUNTS, &account("quiet", false)).ok();
    for name in ["late", "quiet"] {
        site.send("POST", husk_test_support::world::PODS, &sleeper(name)).ok();
        site.wait_until_running(name);
    }
    site.fails("quiet", &format!("ls {DIR}"), "No such file");
    assert_eq!(site.sh("late", &format!("ls {DIR}")).as_deref(), Ok("ca.crt\nnamespace"));
    site.send("POST", ACCOUNTS, &account("late", true)).ok();
    site.until_output("late", &curl("kubernetes", &format!("{DIR}/token"), "/version"), "gitVersion");
}

#[test]
fn one_pod_cannot_exhaust_the_api_listener() {
    let Some(mut site) = Site::start("guestOpenFiles: 4096") else { return };
    site.client("client", "");
    site.run("hog", &pod("hog", "hog", "", "image: intruder, args: [hold, 'kubernetes:443']"));
    let log = site.until_logged("hog", "holding");
    let script = curl("kubernetes", &format!("{DIR}/token"), "/version").replace("-sS", "-sS --max-time 20");
    assert!(site.sh("client", &script).is_ok_and(|version| version.contains("gitVersion")), "{log}");
}
