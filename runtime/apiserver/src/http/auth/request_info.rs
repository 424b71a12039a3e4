//! Derives the action that RBAC authorizes from the method and the URL of a request.
//!
//! This does not use the router, so that every path below an API version counts as a resource request, served or not.

use hyper::{Method, Uri};

use crate::access::attributes::Attributes;
use crate::http::query::{Query, percent_decode};

/// Subresources that connect to a container. They need the verb `create` even if a WebSocket makes the method `GET`.
const CONNECTING: [&str; 3] = ["pods/exec", "pods/attach", "pods/portforward"];

/// The owned form of [`Attributes`].
#[derive(Default)]
pub(super) struct RequestInfo {
    verb: String,
    path: Option<String>,
    group: String,
    resource: String,
    namespace: String,
    name: String,
}

impl RequestInfo {
    pub(super) fn new(method: &Method, uri: &Uri) -> Self {
        // The segments must be split and decoded exactly as the router does it.
        let segments = uri.path().split('/').filter(|part| !part.is_empty());
        let segments: Vec<String> = segments.map(percent_decode).collect();
        let segments: Vec<&str> = segments.iter().map(String::as_str).collect();
        let method = method.as_str().to_ascii_lowercase();
        let (group, rest) = match segments.as_slice() {
            ["api", _, rest @ ..] if !rest.is_empty() => ("", rest),
            ["apis", group, _, rest @ ..] if !rest.is_empty() => (*group, rest),
            _ => return Self { verb: method, path: Some(format!("/{}", segments.join("/"))), ..Self::default() },
        };
        let (is_watch_path, rest) = match rest {
            ["watch", rest @ ..] if !rest.is_empty() => (true, rest),
            _ => (false, rest),
        };
        let (namespace, rest) = match rest {
            ["namespaces", namespace] | ["namespaces", namespace, "status" | "finalize"] => (*namespace, rest),
            ["namespaces", namespace, rest @ ..] => (*namespace, rest),
            _ => ("", rest),
        };
        let (resource, name) = match rest {
            [plural, name, subresource, ..] => (format!("{plural}/{subresource}"), Some(*name)),
            _ => (rest.first().copied().unwrap_or_default().to_owned(), rest.get(1).copied()),
        };
        let query = Query::parse(uri.query().unwrap_or_default());
        let verb = match (method.as_str(), name) {
            _ if group.is_empty() && CONNECTING.contains(&resource.as_str()) => "create",
            ("get", _) if is_watch_path => "watch",
            ("get", None) if query.flag("watch") => "watch",
            ("get", None) => "list",
            ("head", Some(_)) => "get",
            ("post", _) => "create",
            ("put", _) => "update",
            ("delete", None) => "deletecollection",
            (method, _) => method,
        };
        let name = name.or_else(|| selected_name(&query).filter(|_| matches!(verb, "list" | "watch")));
        let [verb, group, namespace, name] = [verb, group, namespace, name.unwrap_or_default()].map(str::to_owned);
        Self { verb, path: None, group, resource, namespace, name }
    }

    pub(super) fn attributes(&self) -> Attributes<'_> {
        let Self { verb, path, group, resource, namespace, name } = self;
        Attributes { verb, path: path.as_deref(), group, resource, namespace, name }
    }
}

/// Returns the only name that the field selector can match, so that `resourceNames` can allow a list or a watch.
fn selected_name(query: &Query) -> Option<&str> {
    let selector = query.get("fieldSelector").filter(|selector| !selector.contains('\\'))?;
    let value = selector.split(',').find_map(|term| term.strip_prefix("metadata.name="))?;
    Some(value.strip_prefix('=').unwrap_or(value))
}
