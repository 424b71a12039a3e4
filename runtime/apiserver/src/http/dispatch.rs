//! Routes a request to its handler.

use hyper::body::Incoming;
use hyper::header::{ACCEPT, CONTENT_TYPE};
use hyper::{Method, Request};
use serde_json::json;

use crate::backend::BoxFuture;
use crate::http::api::Api;
use crate::http::auth::reviews;
use crate::http::body::Body;
use crate::http::negotiate::{form, form_without_table};
use crate::http::query::Query;
use crate::http::request::ObjectRequest;
use crate::http::respond::{self, Response};
use crate::http::route::{Location, Route, route};
use crate::http::serve::Parts;
use crate::http::{
    delete_collection, discovery, exec, health, logs, metrics, openapi, port_forward, proxy, read, scale, stream,
    timeline, write,
};
use crate::resource::Endpoint;
use crate::status::ApiError;

impl Api {
    /// Runs the task of a stream or a session, until it returns or the server shuts down.
    pub(crate) fn spawn(&self, task: BoxFuture<()>) {
        let api = self.clone();
        respond::spawn(Box::pin(async move {
            tokio::select! {
                () = task => {}
                () = api.ended() => {}
            }
        }));
    }

    /// Handles a request.
    pub(crate) async fn handle(&self, request: &mut Request<Incoming>) -> Response {
        match super::boards::is_target(request.uri().path()) {
            true => super::boards::serve(self, request).await.unwrap_or_else(|error| respond::error(&error)),
            false => self.handle_own(request).await,
        }
    }

    /// Handles a request for this node itself.
    pub(super) async fn handle_own(&self, request: &mut Request<Incoming>) -> Response {
        let result = match route(request.uri().path()) {
            Some(Route::Objects(location)) => self.objects_request(location, request).await,
            Some(Route::Health { endpoint: question, check }) if request.method() == Method::GET => {
                let query = Query::parse(request.uri().query().unwrap_or_default());
                let result = health::serve(self, question, check.as_deref(), &query).await;
                result.ok_or_else(ApiError::no_such_path)
            }
            Some(Route::Backup) => super::backup::back_up(self, request).await,
            Some(Route::Restore) => super::backup::restore(self, request).await,
            Some(Route::Upload(route)) => super::uploads::serve(self, route, request).await,
            Some(Route::Time) => super::time::serve(self, request).await,
            Some(Route::StatusPage(route)) if request.method() == Method::GET => {
                let query = Query::parse(request.uri().query().unwrap_or_default());
                super::status_page::serve(self, route, &query).await
            }
            Some(Route::Tokens(selector)) => super::tokens::serve(self, selector, request).await,
            Some(Route::SystemUpdate(action)) => super::system_update::serve(self, &action, request).await,
            Some(route) if request.method() == Method::GET => Ok(self.static_route(&route, request)),
            Some(_) => Err(ApiError::method_not_allowed()),
            None => super::status_page::redirect(request).ok_or_else(ApiError::no_such_path),
        };
        result.unwrap_or_else(|error| respond::error(&error))
    }

    /// Serves the routes that do not depend on stored objects.
    fn static_route(&self, route: &Route, request: &Request<Incoming>) -> Response {
        let accept = header(request, &ACCEPT);
        match route {
            Route::Version => respond::json(200, &self.version()),
            Route::Metrics => match self.backend().metrics() {
                Some(found) => metrics::serve(found, accept),
                None => respond::error(&ApiError::no_such_path()),
            },
            Route::CoreVersions => discovery::core(accept),
            Route::Groups => discovery::groups(accept),
            Route::Group(group) => discovery::group(group),
            Route::Resources { group, version } => discovery::resources(group, version),
            Route::OpenApiIndex => openapi::index(),
            Route::OpenApi { group, version } => openapi::document(group, version, request.uri().query()),
            Route::OpenApiV2 => openapi::v2(),
            Route::StatusPage(_)
            | Route::Objects(_)
            | Route::Backup
            | Route::Restore
            | Route::Upload(_)
            | Route::Time
            | Route::Tokens(_)
            | Route::SystemUpdate(_)
            | Route::Health { .. } => respond::error(&ApiError::no_such_path()),
        }
    }

    fn version(&self) -> serde_json::Value {
        json!({
            "major": "1",
            "minor": husk_api::KUBERNETES_MINOR.to_string(),
            "gitVersion": husk_api::git_version(&self.node_info().agent_version),
            "gitCommit": "",
            "gitTreeState": "",
            "buildDate": "1970-01-01T00:00:00Z",
            "goVersion": "",
            "compiler": "rustc",
            "platform": format!("linux/{}", std::env::consts::ARCH),
        })
    }

    async fn objects_request(&self, location: Location, request: &mut Request<Incoming>) -> Result<Response, ApiError> {
        if location.endpoint() == Endpoint::Proxy {
            return proxy::respond(self, &location, request).await;
        }
        let verb = verb(request, &location)?;
        let query = Query::parse(request.uri().query().unwrap_or_default());
        let endpoint = location.endpoint();
        // Streaming subresources do not use content negotiation.
        match endpoint {
            Endpoint::Timeline => return timeline::serve(self, &location, &query),
            Endpoint::Log => return logs::serve(self, &location, &query, request).await,
            Endpoint::PortForward => {
                return port_forward::respond(self, &location, &query, request).await;
            }
            Endpoint::Exec | Endpoint::Attach => return exec::respond(self, &location, &query, request).await,
            _ => {}
        }
        let negotiate = if reviews::is_target(&location) { form_without_table } else { form };
        let form = negotiate(header(request, &ACCEPT))?;
        let default_manager = super::write_options::default_manager(header(request, &hyper::header::USER_AGENT));
        let req = ObjectRequest { location, query, form, default_manager };
        match verb {
            "get" if scale::is_target(&req) => return scale::get(self, req).await,
            "get" => return read::get(self, &req).await,
            "list" => {
                let buffer_bytes = super::listing::buffer_bytes(request, req.form);
                return read::list(self, &req, buffer_bytes, Parts::for_request(request)).await;
            }
            "watch" => return stream::watch(self, &req, Parts::for_request(request)).await,
            _ => {}
        }

        let content_type = header(request, &CONTENT_TYPE).map(str::to_owned);
        let body = Body::read(content_type.as_deref(), request.body_mut()).await?;
        match verb {
            "create" if reviews::is_target(&req.location) => reviews::create(self, &req, body).await,
            _ if scale::is_target(&req) => scale::write(self, req, verb, body).await,
            "create" if req.target().is_binding() => write::bind(self, &req, body).await,
            "create" if endpoint == Endpoint::Eviction => write::evict(self, &req, body).await,
            "create" => write::create(self, &req, body).await,
            "update" => write::replace(self, &req, body).await,
            "patch" => write::patch(self, &req, body).await,
            "delete" => write::delete(self, &req, body).await,
            "deletecollection" => delete_collection::serve(self, &req, body).await,
            _ => Err(ApiError::method_not_allowed()),
        }
    }
}

/// Returns the Kubernetes verb of a request, or 405 if the resource does not support it.
fn verb(request: &Request<Incoming>, location: &Location) -> Result<&'static str, ApiError> {
    let watches = || Query::parse(request.uri().query().unwrap_or_default()).flag("watch");
    let verb = match (request.method().as_str(), &location.name) {
        ("GET", Some(_)) => "get",
        ("GET", None) if watches() => "watch",
        ("GET", None) => "list",
        ("POST", _) => "create",
        ("PUT", Some(_)) => "update",
        ("PATCH", Some(_)) => "patch",
        ("DELETE", Some(_)) => "delete",
        ("DELETE", None) => "deletecollection",
        _ => return Err(ApiError::method_not_allowed()),
    };
    let verbs = location.subresource.map_or(location.resource.verbs, |subresource| subresource.verbs);
    // `create` must target a collection, and for a namespaced resource a specific namespace.
    let misplaced = verb == "create"
        && location.subresource.is_none()
        && (location.name.is_some() || location.resource.namespaced && location.namespace.is_none());
    if !verbs.contains(&verb) || misplaced { Err(ApiError::method_not_allowed()) } else { Ok(verb) }
}

fn header<'a>(request: &'a Request<Incoming>, name: &hyper::header::HeaderName) -> Option<&'a str> {
    request.headers().get(name).and_then(|value| value.to_str().ok())
}
