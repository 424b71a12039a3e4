//! Access control: RBAC, impersonation, service account tokens and Pod Security.

mod binding;
mod http2;
mod pod_security;
mod proxy;
mod rbac;
mod tokens;

use std::net::SocketAddr;
use std::sync::Arc;

use husk_apiserver::{Authority, Listener, serve_connections};
use husk_test_support::async_wait::until;
use serde_json::{Value, json};
use tokio::task::JoinSet;

use crate::it::client::{Client, Reply};
use crate::it::server::Server;

const RBAC: &str = "/apis/rbac.authorization.k8s.io/v1";
const DEFAULT: &str = "/api/v1/namespaces/default";

/// A server with an authority, the access controller and the listener for pods.
struct Secured {
    server: Server,
    admin: Client,
    tls: SocketAddr,
    tasks: JoinSet<()>,
}

impl Secured {
    async fn start() -> Self {
        let server = Server::start().await;
        let authority = Arc::new(Authority::generate().expect("an authority"));
        let listener = Listener::for_pods(&authority, &["10.96.0.1".parse().expect("an address")], &[]).await;
        let listener = listener.expect("a listener");
        let (tls, api) = (listener.address().expect("an address"), server.api.clone().with_authority(authority));
        let mut tasks = JoinSet::new();
        tasks.spawn(api.clone().run_access_controller());
        tasks.spawn(serve_connections(api, vec![listener]));
        let secured = Self { admin: server.client(), server, tls, tasks };
        // This is the last object that the controller writes at startup.
        secured.until_exists(&format!("{RBAC}/clusterrolebindings/system:monitoring")).await;
        secured
    }

    async fn until_exists(&self, path: &str) -> Value {
        until(path, async || Some(self.admin.get(path).await).filter(|reply| reply.code == 200)).await.json()
    }

    /// Sends a request while impersonating a user.
    async fn send_as(&self, user: &str, method: &str, path: &str, body: &Value) -> Reply {
        let body = if body.is_null() { String::new() } else { body.to_string() };
        self.admin.send(method, path, &[("impersonate-user", user)], body).await
    }

    /// Binds a user to a ClusterRole in the namespace `default`.
    async fn bind(&self, user: &str, role: &str) {
        self.admin.post(&format!("{RBAC}/namespaces/default/rolebindings"), &binding(user, role)).await.ok();
    }

    /// Grants a user rules in the namespace `default`.
    async fn grant(&self, user: &str, rules: Value) {
        self.admin.post(&format!("{RBAC}/clusterroles"), &role("ClusterRole", user, rules)).await.ok();
        self.bind(user, user).await;
    }

    async fn shut_down(self) {
        self.server.shut_down().await;
        drop(self.tasks);
    }
}

fn role(kind: &str, name: &str, rules: Value) -> Value {
    json!({"apiVersion": "rbac.authorization.k8s.io/v1", "kind": kind, "metadata": {"name": name}, "rules": rules})
}

fn binding(user: &str, role: &str) -> Value {
    json!({
        "apiVersion": "rbac.authorization.k8s.io/v1", "kind": "RoleBinding",
        "metadata": {"name": format!("{user}:{role}")},
        "roleRef": {"kind": "ClusterRole", "name": role},
        "subjects": [{"kind": "User", "name": user}],
    })
}

fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}
