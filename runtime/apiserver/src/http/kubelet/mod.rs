//! The paths of a kubelet, which the API server of a cluster and metrics scrapers call.

mod container_metrics;
pub(crate) mod device;
mod resource_metrics;

use async_trait::async_trait;
use husk_api::view;
use hyper::body::Incoming;
use hyper::header::{ACCEPT, CONNECTION, HeaderValue};
use hyper::{HeaderMap, Method, Request};
use serde_json::{Value, json};

use self::device::Restart;
use crate::backend::Target;
use crate::http::api::Api;
use crate::http::health::{self, HealthEndpoint};
use crate::http::proxy::scrape::scrape_pods;
use crate::http::query::{Query, percent_decode};
use crate::http::respond::{self, Response};
use crate::http::{container, exec, logs, metrics, port_forward};
use crate::resources::PODS;
use crate::status::ApiError;
use crate::storage::Shared;

const PLAIN_TEXT: &str = "text/plain; charset=utf-8";
/// The kubelet's names for the parameters that request stdin, stdout and stderr.
const STREAM_PARAMETERS: [&str; 3] = ["input", "output", "error"];

/// Access control for one connection that [`serve_kubelet`](crate::serve_kubelet) serves.
#[async_trait]
pub trait KubeletAccess: Send + Sync {
    /// Authenticates and authorizes a request. An error is sent to the client, and closes the connection.
    ///
    /// The decision may depend on the first segment of `path`, which is routed without being decoded or normalized.
    async fn authorize(&self, method: &Method, path: &str, headers: &HeaderMap) -> Result<(), ApiError>;

    /// Returns whether the client may see a pod. Other pods are treated as absent.
    fn is_visible(&self, pod: &Value) -> bool;
}

/// Handles a request if `access` allows it.
pub(super) async fn handle(api: &Api, access: &dyn KubeletAccess, request: &mut Request<Incoming>) -> Response {
    if let Err(error) = access.authorize(request.method(), request.uri().path(), request.headers()).await {
        let mut response = plain_error(error);
        response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
        return response;
    }
    Kubelet { api, access }.handle(request).await.unwrap_or_else(plain_error)
}

/// Returns an error as plain text, because an API server shows the body to its client unchanged.
fn plain_error(error: ApiError) -> Response {
    respond::bytes(error.code, PLAIN_TEXT, error.message.into())
}

struct Kubelet<'a> {
    api: &'a Api,
    access: &'a dyn KubeletAccess,
}

impl Kubelet<'_> {
    async fn handle(&self, request: &mut Request<Incoming>) -> Result<Response, ApiError> {
        let (api, uri) = (self.api, request.uri().clone());
        let query = Query::parse(uri.query().unwrap_or_default());
        let mut segments = uri.path().trim_end_matches('/').split('/').skip(1);
        let root = segments.next().unwrap_or_default();
        let rest: Vec<String> = segments.map(percent_decode).collect();
        let rest: Vec<&str> = rest.iter().map(String::as_str).collect();
        match (request.method().as_str(), root) {
            ("POST", "exec" | "attach" | "portForward" | "device" | "restart" | "reboot") => {}
            ("GET", root) if !matches!(root, "restart" | "reboot") => {}
            (_, "device") => return Err(device::read_only()),
            _ => return Err(ApiError::method_not_allowed()),
        }
        match (root, rest.as_slice()) {
            ("containerLogs", [namespace, name, container]) => {
                let pod = match self.pod(namespace, name, None).await? {
                    None => logs::reverted::pod(api, namespace, name).await.filter(|pod| self.access.is_visible(pod)),
                    found => found,
                };
                let pod = pod.ok_or_else(|| not_found(format!("pod {name:?} does not exist")))?;
                if !container::exists(&pod, container) {
                    return Err(not_found(format!("container {container:?} not found in pod {name:?}")));
                }
                logs::start(api, Target { pod: &pod, container }, &query, request).await
            }
            ("exec" | "attach", [namespace, name, uid @ .., container]) if uid.len() <= 1 => {
                let options = exec::Options::from_query(&query, STREAM_PARAMETERS, root == "exec")?;
                let pod = self.pod(namespace, name, uid.first().copied()).await?;
                let pod = pod.ok_or_else(|| not_found("pod does not exist".into()))?;
                exec::start(api, &pod, container, options, request).await
            }
            ("portForward", [namespace, name, uid @ ..]) if uid.len() <= 1 => {
                let ports = port_forward::ports(&query, "port")?;
                let pod = self.pod(namespace, name, uid.first().copied()).await?;
                let pod = pod.ok_or_else(|| not_found("pod does not exist".into()))?;
                port_forward::start(api, &pod, ports, request)
            }
            ("pods", []) => {
                let items: Value = self.pods().await?.iter().map(|pod| Value::clone(pod)).collect();
                Ok(respond::json(200, &json!({"kind": "PodList", "apiVersion": "v1", "metadata": {}, "items": items})))
            }
            ("metrics", []) => {
                let accept = request.headers().get(ACCEPT).and_then(|value| value.to_str().ok());
                Ok(metrics::serve(api.backend().metrics().ok_or_else(ApiError::no_such_path)?, accept))
            }
            ("metrics", ["resource"]) => {
                let text = resource_metrics::render(api.backend().usage().as_ref(), &self.pods().await?);
                Ok(respond::bytes(200, metrics::PROMETHEUS_TEXT, text.into()))
            }
            ("metrics", [part @ ("cadvisor" | "probes")]) => {
                let all = api.backend().metrics().ok_or_else(ApiError::no_such_path)?;
                let prefix = if *part == "probes" { "prober_" } else { "container_" };
                let selected = container_metrics::select(&all.text, prefix, &self.pods().await?);
                Ok(respond::bytes(200, metrics::PROMETHEUS_TEXT, selected.to_string().into()))
            }
            ("metrics", ["pods"]) => {
                let scraped = scrape_pods(api, self.pods().await?).await;
                Ok(respond::bytes(200, metrics::PROMETHEUS_TEXT, scraped.to_string().into()))
            }
            ("logs", []) => Ok(respond::bytes(200, PLAIN_TEXT, "agent\nsystem\n".into())),
            ("logs", ["agent"]) => Ok(respond::bytes(200, PLAIN_TEXT, husk_util::recent_log::text().into())),
            ("logs", ["system"]) => self.system_log().await,
            ("device", _) => self.device(request).await,
            ("restart", []) => self.restart(Restart::Agent),
            ("reboot", []) => self.restart(Restart::Board),
            ("healthz", check @ ([] | [_])) => {
                let response = health::serve(api, HealthEndpoint::Healthy, check.first().copied(), &query).await;
                response.ok_or_else(ApiError::no_such_path)
            }
            _ => Err(ApiError::no_such_path()),
        }
    }

    /// Returns the persistent log of a board, which reaches back over restarts.
    async fn system_log(&self) -> Result<Response, ApiError> {
        let files = self.api.parts().inspector.get().ok_or_else(ApiError::no_such_path)?.files().await;
        let text: String =
            ["data/messages.old", "data/messages"].iter().filter_map(|name| files.get(*name)?.as_str()).collect();

        match text.is_empty() {
            true => Err(not_found("only a board has a system log; the agent's log is at /logs/agent".into())),
            false => Ok(respond::bytes(200, PLAIN_TEXT, text.into())),
        }
    }

    /// Returns a visible pod, provided that it has the uid that the request may specify.
    async fn pod(&self, namespace: &str, name: &str, uid: Option<&str>) -> Result<Option<Shared>, ApiError> {
        let found = self.api.objects().get(&PODS.key(namespace, name)).await;
        let found = found.map_err(|error| ApiError::internal(error.to_string()))?;
        Ok(found.filter(|pod| self.access.is_visible(pod) && uid.is_none_or(|uid| view::meta(pod).uid() == uid)))
    }

    async fn pods(&self) -> Result<Vec<Shared>, ApiError> {
        let page = self.api.objects().list(&PODS.scope(None)).await;
        let mut pods = page.map_err(|error| ApiError::internal(error.to_string()))?.items;
        pods.retain(|pod| self.access.is_visible(pod));
        Ok(pods)
    }
}

fn not_found(message: String) -> ApiError {
    ApiError::new(404, "NotFound", message)
}
