//! The connection to the cluster, as its administrator.

use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result};
use clap::Args;
use husk_api::json::{items, text};
use husk_cluster::{Client, Credentials, Error, encode, read_context};
use hyper::header::HOST;
use hyper::{Method, Request, Uri};
use serde_json::Value;

/// Maximum number of objects in one response.
const PAGE_SIZE: u32 = 500;

/// Flags that select the cluster.
#[derive(Args)]
pub(crate) struct ClusterArgs {
    /// The cluster's kubeconfig (default: $KUBECONFIG, or else ~/.kube/config)
    #[arg(long, value_name = "FILE", global = true, help_heading = "Connection")]
    kubeconfig: Option<PathBuf>,
    /// The context to use (default: the current one)
    #[arg(long, value_name = "NAME", global = true, help_heading = "Connection")]
    context: Option<String>,
}

impl ClusterArgs {
    pub(crate) fn client(&self) -> Result<Client> {
        credentials(self.kubeconfig.as_deref(), self.context.as_deref()).map(Client::new)
    }
}

/// Reads the given kubeconfig, or else the default one.
pub(crate) fn credentials(given: Option<&Path>, context: Option<&str>) -> Result<Credentials> {
    let listed = std::env::var_os("KUBECONFIG").filter(|list| !list.is_empty());
    let paths: Vec<PathBuf> = match (given, listed) {
        (Some(path), _) => vec![path.to_owned()],
        (None, Some(list)) => std::env::split_paths(&list).filter(|path| path.exists()).collect(),
        (None, None) => std::env::home_dir()
            .map(|home| home.join(".kube/config"))
            .into_iter()
            .filter(|path| path.exists())
            .collect(),
    };

    // kubectl merges the files. A context that is complete in one of them means the same here.
    let mut results = paths.iter().map(|path| read_context(path, context));
    let first = results.next().context("there is no kubeconfig; pass --kubeconfig, or set KUBECONFIG")?;
    // Without a name, a later file could lead to another cluster than kubectl's current one.
    Ok(first.or_else(|error| results.filter(|_| context.is_some()).find(Result::is_ok).unwrap_or(Err(error)))?)
}

/// Reads an object, which is null if it does not exist.
pub(crate) async fn find(client: &Client, path: &str) -> Result<Value, Error> {
    match client.get(path).await {
        Err(error) if error.is_not_found() => Ok(Value::Null),
        other => other,
    }
}

/// Reads the objects of a collection that match a label selector, and returns those that `keep` converts.
pub(crate) async fn list<T>(
    client: &Client,
    path: &str,
    selector: &str,
    keep: impl Fn(Value) -> Option<T>,
) -> Result<Vec<T>, Error> {
    let mut kept = Vec::new();
    let mut token = String::new();

    loop {
        let query = format!("labelSelector={}&limit={PAGE_SIZE}&continue={}", encode(selector), encode(&token));
        let page = client.get(&format!("{path}?{query}")).await?;
        kept.extend(items(&page["items"]).iter().cloned().filter_map(&keep));

        token = text(&page["metadata"]["continue"]).to_owned();
        if token.is_empty() {
            return Ok(kept);
        }
    }
}

/// Returns the path at which the API server forwards requests to a path of a node's kubelet API.
pub(crate) fn proxy_path(node: &str, path: &str) -> String {
    format!("/api/v1/nodes/{}/proxy/{path}", encode(node))
}

/// Readdresses a request for an agent's own API, so that the API server forwards it to that node.
pub(crate) fn through_node<B>(credentials: &Credentials, node: &str, mut request: Request<B>) -> Result<Request<B>> {
    let server: Uri = credentials.server.to_string().parse()?;
    let path = request.uri().path();

    // The node serves the paths that can reveal credentials only to those who may create `nodes/proxy`.
    let segments: Vec<&str> = path.split('/').collect();
    let is_sensitive = matches!(
        segments[..],
        ["", "husk", "diagnostics"] | ["", "api", "v1", "secrets"] | ["", "api", "v1", "namespaces", _, "secrets", ..]
    );
    anyhow::ensure!(request.method() == Method::GET, "--node only reads; use kubectl or `husk fleet` for changes");
    if is_sensitive {
        *request.method_mut() = Method::POST;
    }

    let target = proxy_path(node, &format!("device{}", request.uri()));
    *request.uri_mut() = format!("{}{target}", server.path().trim_end_matches('/')).parse()?;
    request.headers_mut().insert(HOST, server.authority().map_or("", |it| it.as_str()).parse()?);
    Ok(request)
}
