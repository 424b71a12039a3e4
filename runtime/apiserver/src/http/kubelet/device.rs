//! `/device`, a read-only view of the node's own API for the cluster's administrators, and `/restart` and `/reboot`.
//!
//! The view has the objects of the cluster, static pods and the Node, but nothing that was created through the local
//! API. Reads that can reveal a credential are sent with POST, so that they need `create` on `nodes/proxy`.

use std::collections::BTreeSet;

use http_body_util::BodyExt as _;
use husk_api::json::text;
use husk_api::replica::is_replica;
use hyper::body::Incoming;
use hyper::header::{ACCEPT, HeaderValue};
use hyper::{Method, Request};
use serde_json::{Value, json};

use super::Kubelet;
use crate::http::api::Api;
use crate::http::query::Query;
use crate::http::respond::{self, Response};
use crate::http::route::{Location, Route, route};
use crate::http::status_page::{self, PageRoute};
use crate::resource::Endpoint;
use crate::resources::{NAMESPACES, NODES, PODS, SECRETS};
use crate::status::ApiError;

/// The part of a node that is started again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Restart {
    /// The agent's process.
    Agent,
    /// The whole machine.
    Board,
}

/// A function that begins a restart, or returns the reason why it does not.
pub type Restarter = Box<dyn Fn(Restart) -> Result<(), String> + Send + Sync>;

/// Serves `/restart` and `/reboot` to the cluster. Only the first call has an effect.
pub fn set_restarter(api: &Api, restarter: Restarter) {
    let _ = api.parts().restarter.set(restarter);
}

impl Kubelet<'_> {
    pub(super) fn restart(&self, part: Restart) -> Result<Response, ApiError> {
        let restarter = self.api.parts().restarter.get().ok_or_else(ApiError::no_such_path)?;
        restarter(part).map_err(|reason| ApiError::new(409, "Conflict", reason))?;
        Ok(respond::json(202, &json!({"kind": "Status", "apiVersion": "v1", "status": "Success"})))
    }

    /// Handles a request for a path below `/device`.
    pub(super) async fn device(&self, request: &mut Request<Incoming>) -> Result<Response, ApiError> {
        let inner = request.uri().path_and_query().and_then(|target| target.as_str().strip_prefix("/device"));
        let uri = inner.filter(|inner| inner.starts_with('/')).and_then(|inner| inner.parse().ok());
        *request.uri_mut() = uri.ok_or_else(ApiError::no_such_path)?;
        let route = route(request.uri().path()).ok_or_else(ApiError::no_such_path)?;

        let is_sensitive = match &route {
            Route::Objects(location) => location.resource.kind == SECRETS.kind,
            Route::StatusPage(page) => *page == PageRoute::Diagnostics,
            Route::SystemUpdate(action) if action.is_empty() => false,
            Route::Tokens(_) | Route::Backup | Route::Restore | Route::SystemUpdate(_) => return Err(read_only()),
            _ => false,
        };
        match (is_sensitive, std::mem::replace(request.method_mut(), Method::GET) == Method::POST) {
            (true, false) => {
                return Err(ApiError::new(403, "Forbidden", "this path can reveal credentials; request it with POST"));
            }
            (false, true) => return Err(read_only()),
            _ => {}
        }

        match route {
            Route::Objects(location) => self.objects(&location, request).await,
            Route::StatusPage(PageRoute::Status) => self.status(request).await,
            _ => Ok(self.api.handle(request).await),
        }
    }

    /// Returns the data of the status page, without the usage of hidden pods.
    async fn status(&self, request: &Request<Incoming>) -> Result<Response, ApiError> {
        let key = |pod: &Value| format!("{}/{}", text(&pod["metadata"]["namespace"]), text(&pod["metadata"]["name"]));
        let visible: BTreeSet<String> = self.pods().await?.iter().map(|pod| key(pod)).collect();
        let query = Query::parse(request.uri().query().unwrap_or_default());

        let mut fields = status_page::status(self.api, query.get("pod").filter(|pod| visible.contains(*pod))).await?;
        if let Some(Value::Object(usage)) = fields.get_mut("podUsage") {
            usage.retain(|pod, _| visible.contains(pod));
        }
        Ok(respond::json(200, &Value::Object(fields)))
    }

    async fn objects(&self, location: &Location, request: &mut Request<Incoming>) -> Result<Response, ApiError> {
        let name = location.name.as_deref().unwrap_or_default();
        let missing = || Ok(respond::error(&ApiError::not_found(location.resource, name)));

        if let Some(subresource) = location.subresource {
            let stored = self.api.objects().get(&PODS.key(location.namespace(), name)).await;
            let stored = stored.map_err(|error| ApiError::internal(error.to_string()))?;
            // The timeline of a removed pod does not tell who has created it. It holds only the states of containers.
            let is_hidden =
                stored.map_or(subresource.endpoint != Endpoint::Timeline, |pod| !self.access.is_visible(&pod));
            return match subresource.endpoint {
                Endpoint::Log | Endpoint::Timeline if is_hidden => missing(),
                Endpoint::Log | Endpoint::Timeline => Ok(self.api.handle(request).await),
                _ => Err(read_only()),
            };
        }
        if Query::parse(request.uri().query().unwrap_or_default()).flag("watch") {
            return Err(ApiError::bad_request(
                "watches are not served through the cluster; repeat the request instead",
            ));
        }

        // The token for a next page would name a hidden object.
        let pairs = request.uri().query().unwrap_or_default().split('&');
        let is_kept = |pair: &&str| ["limit", "continue"].iter().all(|name| Query::parse(pair).get(name).is_none());
        let target = format!("{}?{}", request.uri().path(), Vec::from_iter(pairs.filter(is_kept)).join("&"));
        *request.uri_mut() = target.parse().map_err(|_| ApiError::no_such_path())?;

        // A table could not be filtered.
        request.headers_mut().insert(ACCEPT, HeaderValue::from_static("application/json"));
        let response = self.api.handle(request).await;
        if !response.status().is_success() {
            return Ok(response);
        }
        let Ok(body) = response.into_body().collect().await;
        let mut found =
            husk_api::deep_json::parse(&body.to_bytes()).map_err(|error| ApiError::internal(error.to_string()))?;

        let pods = self.pods().await?;
        let uids: BTreeSet<&str> = pods
            .iter()
            .flat_map(|pod| [crate::node_pod_uid(pod), pod["metadata"]["uid"].as_str().unwrap_or_default()])
            .collect();
        let is_visible = |object: &Value| match location.resource.kind {
            kind if kind == PODS.kind => self.access.is_visible(object),
            "Event" => {
                let subject = object.get("involvedObject").unwrap_or(&object["regarding"]);
                subject["kind"] == NODES.kind || subject["uid"].as_str().is_some_and(|uid| uids.contains(uid))
            }
            kind => kind == NODES.kind || kind == NAMESPACES.kind || is_replica(object),
        };

        match (&location.name, found.get_mut("items")) {
            (None, Some(Value::Array(items))) => items.retain(is_visible),
            _ => return if is_visible(&found) { Ok(respond::json(200, &found)) } else { missing() },
        }
        Ok(respond::json(200, &found))
    }
}

pub(super) fn read_only() -> ApiError {
    ApiError::new(
        405,
        "MethodNotAllowed",
        "the device's own API is read-only through the cluster; use kubectl or `husk fleet`",
    )
}
