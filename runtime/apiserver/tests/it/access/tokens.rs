//! ServiceAccounts, their tokens and the listener for pods.

use husk_apiserver::{Authority, TokenClaims};
use husk_kubectl::Kubectl;
use husk_prerequisites::kubectl;
use husk_test_support::async_wait::until;
use serde_json::{Value, json};

use super::{DEFAULT, Secured, words};
use crate::it::client::{MERGE, Reply};
use crate::it::server::{NODE, pod};

impl Secured {
    async fn request_token(&self, spec: Value) -> Reply {
        self.admin.post(&format!("{DEFAULT}/serviceaccounts/default/token"), &json!({"spec": spec})).await
    }

    async fn token(&self, spec: Value) -> String {
        self.request_token(spec).await.ok()["status"]["token"].as_str().expect("a token").to_owned()
    }

    async fn review_token(&self, token: &str, audiences: &[&str]) -> Value {
        let review = json!({"spec": {"token": token, "audiences": audiences}});
        self.admin.post("/apis/authentication.k8s.io/v1/tokenreviews", &review).await.ok()["status"].take()
    }

    /// Returns the status code of a discovery request with a token.
    async fn code_with(&self, token: &str) -> u16 {
        self.admin.send("GET", "/api", &[("authorization", &format!("Bearer {token}"))], "").await.code
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn kubectl_uses_a_token_over_tls() {
    for program in kubectl::oldest_and_newest() {
        let secured = Secured::start().await;
        let kubectl = Kubectl::new(&program, secured.server.address);
        let run = async |line: &str| kubectl.run(&words(line)).await;
        run("create serviceaccount robot").await.ok();
        run("create rolebinding robot --clusterrole=view --serviceaccount=default:robot").await.ok();
        let token = run("create token robot --duration=20m").await.ok();
        let (ca, root) = (secured.server.dir.path().join("ca.crt"), format!("{DEFAULT}/configmaps/kube-root-ca.crt"));
        std::fs::write(&ca, secured.until_exists(&root).await["data"]["ca.crt"].as_str().expect("PEM"))
            .expect("written");
        let remote = async |name: &str, token: &str, line: &str| {
            let server = format!("--server=https://{} --certificate-authority={}", secured.tls, ca.display());
            run(&format!("{server} --tls-server-name={name} --token={} {line}", token.trim())).await
        };
        for name in ["kubernetes.default.svc", "10.96.0.1"] {
            assert!(remote(name, &token, "get serviceaccounts").await.ok().contains("robot"));
        }
        let denied = remote("kubernetes", &token, "get secrets").await.failed();
        assert!(denied.contains("User \"system:serviceaccount:default:robot\" cannot list"), "{denied}");
        let denied = remote("kubernetes", &token, "--as admin --as-group system:masters get --raw /api").await.failed();
        assert!(denied.contains("cannot impersonate resource \"users\""), "{denied}");
        let foreign =
            Authority::generate().expect("an authority").issue(TokenClaims::new("default", "robot", ""), None);
        assert!(remote("kubernetes", &foreign, "get --raw /version").await.failed().contains("Unauthorized"));
        secured.shut_down().await;
    }
}

#[tokio::test]
async fn token_ends_with_its_pod_or_account() {
    let secured = Secured::start().await;
    secured.admin.post(&format!("{DEFAULT}/pods"), &pod("web")).await.ok();
    let bound = secured.token(json!({"boundObjectRef": {"kind": "Pod", "name": "web"}})).await;
    let unbound = secured.token(json!({})).await;
    let user = secured.review_token(&bound, &[]).await["user"].take();
    assert_eq!(user["extra"]["authentication.kubernetes.io/pod-name"], json!(["web"]));
    secured.admin.delete(&format!("{DEFAULT}/pods/web?gracePeriodSeconds=0")).await.ok();
    assert_eq!((secured.code_with(&bound).await, secured.code_with(&unbound).await), (401, 200));
    let account = format!("{DEFAULT}/serviceaccounts/default");
    secured.admin.delete(&account).await.ok();
    assert_ne!(secured.until_exists(&account).await["metadata"]["uid"], user["uid"]);
    assert_eq!(secured.code_with(&unbound).await, 401);
    secured.shut_down().await;
}

#[tokio::test]
async fn pod_token_names_and_outlives_its_node() {
    let secured = Secured::start().await;
    secured.admin.post(&format!("{DEFAULT}/pods"), &pod("web")).await.ok();
    let token =
        async |kind: &str, name: &str| secured.token(json!({"boundObjectRef": {"kind": kind, "name": name}})).await;
    let node_of = async |token: &str| {
        let extra = secured.review_token(token, &[]).await["user"]["extra"].take();
        json!([extra["authentication.kubernetes.io/node-name"], extra["authentication.kubernetes.io/node-uid"]])
    };
    let of_pod = token("Pod", "web").await;
    let of_node = token("Node", NODE).await;

    let uid = secured.admin.get(&format!("/api/v1/nodes/{NODE}")).await.ok()["metadata"]["uid"].take();
    let key = husk_apiserver::NODES.key("", NODE);
    secured.server.api.objects().remove(&key, uid.as_str().expect("a uid")).await.expect("removed");

    assert_eq!(node_of(&of_pod).await, json!([[NODE], [uid]]));
    assert_eq!(node_of(&token("Pod", "web").await).await, json!([[NODE], null]));
    assert_eq!(secured.code_with(&of_node).await, 401);
    secured.shut_down().await;
}

#[tokio::test]
async fn token_is_valid_only_as_issued() {
    let secured = Secured::start().await;
    let (for_vault, for_api) = (secured.token(json!({"audiences": ["vault"]})).await, secured.token(json!({})).await);
    assert_eq!(secured.code_with(&for_vault).await, 401);
    assert_eq!(secured.review_token(&for_vault, &["other", "vault"]).await["audiences"], json!(["vault"]));
    assert_eq!(secured.review_token(&for_api, &["vault"]).await["authenticated"], false);
    let (claims, signature) =
        (for_api.rsplit_once('.').expect("a JWT").0, for_vault.rsplit_once('.').expect("a JWT").1);
    assert_eq!(secured.review_token(&format!("{claims}.{signature}"), &[]).await["error"], "invalid bearer token");
    for (spec, code) in [
        (json!({"expirationSeconds": 599}), 422),
        (json!({"expirationSeconds": "1h"}), 400),
        (json!({"boundObjectRef": {"kind": "Pod", "name": "missing"}}), 404),
        (json!({"boundObjectRef": {"kind": "Service", "name": "kubernetes"}}), 400),
    ] {
        assert_eq!(secured.request_token(spec.clone()).await.code, code, "{spec}");
    }
    secured.shut_down().await;
}

#[test]
fn saved_authority_keeps_its_keys() {
    let dir = tempfile::tempdir().expect("a directory");
    let (path, authority) = (dir.path().join("authority.pem"), Authority::generate().expect("an authority"));
    authority.save(&path).expect("saved");
    let read = Authority::read(&path).expect("read");
    let token = |authority: &Authority| authority.issue(TokenClaims::new("a", "b", "c"), None);
    assert_eq!((read.certificate(), token(&read)), (authority.certificate(), token(&authority)));
    let damaged = "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n";
    let saved = std::fs::read_to_string(&path).expect("read");
    std::fs::write(&path, saved.replace(authority.certificate(), damaged)).expect("written");
    assert_eq!(Authority::read(&path).expect_err("not X.509").kind(), std::io::ErrorKind::InvalidData);
    std::fs::write(&path, authority.certificate()).expect("written");
    assert_eq!(Authority::read(&path).expect_err("no key").kind(), std::io::ErrorKind::InvalidData);
}

#[tokio::test]
async fn namespace_has_defaults_until_it_is_deleted() {
    let secured = Secured::start().await;
    let namespace = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "team"}});
    secured.admin.post("/api/v1/namespaces", &namespace).await.ok();
    let root = "/api/v1/namespaces/team/configmaps/kube-root-ca.crt";
    let data = secured.until_exists(root).await["data"].take();
    secured.admin.patch(root, MERGE, &json!({"data": {"ca.crt": "other"}})).await.ok();
    until("the data is restored", async || (secured.admin.get(root).await.ok()["data"] == data).then_some(())).await;
    secured.admin.delete(root).await.ok();
    secured.until_exists(root).await;
    secured.admin.delete("/api/v1/namespaces/team").await.ok();
    until("it is gone", async || (secured.admin.get("/api/v1/namespaces/team").await.code == 404).then_some(())).await;
    for path in [root, "/api/v1/namespaces/team/serviceaccounts/default"] {
        assert_eq!(secured.admin.get(path).await.code, 404);
    }
    secured.shut_down().await;
}

#[tokio::test]
async fn pod_spec_is_stored_as_written() {
    let secured = Secured::start().await;
    let create = async |pod: &Value| secured.admin.post(&format!("{DEFAULT}/pods?dryRun=All"), pod).await;
    let mut web = pod("web");
    let spec = create(&web).await.ok()["spec"].take();
    assert!(spec["volumes"].is_null() && spec["serviceAccountName"].is_null(), "{spec}");
    web["spec"]["volumes"] = json!([{"name": "t", "projected": {"sources": [{"serviceAccountToken": {"path": "t"}}]}}]);
    assert_eq!(create(&web).await.warnings(), [""; 0]);
    assert_eq!(create(&web).await.ok()["spec"]["serviceAccountName"], "default");
    web["spec"]["serviceAccountName"] = "missing".into();
    let created = create(&web).await;
    assert!(created.code == 201 && created.warnings()[0].contains("runs without a token"), "{created:?}");
    secured.shut_down().await;
}

#[tokio::test]
async fn token_without_expiry_has_a_credential_id() {
    let server = crate::it::server::Server::start().await;
    let authority = std::sync::Arc::new(husk_apiserver::Authority::generate().expect("an authority"));
    let _ = server.api.clone().with_authority(authority.clone());
    let account = json!({"metadata": {"name": "robot"}});
    let account = server.client().post("/api/v1/namespaces/default/serviceaccounts", &account).await.ok();
    let uid = account["metadata"]["uid"].as_str().expect("a uid");
    let issue = || authority.issue(husk_apiserver::TokenClaims::new("default", "robot", uid), None);
    assert_eq!(issue(), issue());

    let review = json!({"spec": {"token": issue()}});
    let review = server.client().post("/apis/authentication.k8s.io/v1/tokenreviews", &review).await.ok();
    let id = &review["status"]["user"]["extra"]["authentication.kubernetes.io/credential-id"][0];
    assert!(id.as_str().is_some_and(|id| id.starts_with("JTI=")), "{review}");
    server.shut_down().await;
}
