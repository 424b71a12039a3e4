//! Routing of request paths.

use crate::http::health::HealthEndpoint;
use crate::http::query::percent_decode;
use crate::http::status_page::PageRoute;
use crate::http::uploads::UploadRoute;
use crate::resource::{Endpoint, Resource, Subresource};
use crate::resources;

/// A parsed request path.
#[derive(Debug)]
pub(crate) enum Route {
    /// `/version`
    Version,
    /// `/healthz`, `/livez` or `/readyz`, optionally followed by the name of a check.
    Health {
        /// The endpoint.
        endpoint: HealthEndpoint,
        /// Name of a single check to run.
        check: Option<String>,
    },
    /// `/metrics`
    Metrics,
    /// `/husk/time`
    Time,
    /// `/ui`, `/ui/status` or `/husk/diagnostics`
    StatusPage(PageRoute),
    /// `/husk/tokens`, optionally followed by the ID or the user of a token.
    Tokens(Option<String>),
    /// `/husk/backup`.
    Backup,
    /// `/husk/restore`.
    Restore,
    /// `/husk/update`, followed by an action or by nothing.
    SystemUpdate(String),
    /// `/husk/modules` or `/husk/bundles`.
    Upload(UploadRoute),
    /// `/api`
    CoreVersions,
    /// `/apis`
    Groups,
    /// `/apis/GROUP`
    Group(String),
    /// `/api/v1`, `/apis/GROUP/VERSION`
    Resources {
        /// Empty for the core group.
        group: String,
        /// Version of the group.
        version: String,
    },
    /// `/openapi/v3`
    OpenApiIndex,
    /// `/openapi/v3/api/v1`, `/openapi/v3/apis/GROUP/VERSION`
    OpenApi {
        /// Empty for the core group.
        group: String,
        /// Version of the group.
        version: String,
    },
    /// `/openapi/v2`
    OpenApiV2,
    /// A collection, an object or a subresource.
    Objects(Location),
}

/// The collection, object or subresource that a path refers to.
#[derive(Debug)]
pub(crate) struct Location {
    /// The resource.
    pub(crate) resource: &'static Resource,
    /// The namespace, or `None` for all namespaces and for cluster-scoped resources.
    pub(crate) namespace: Option<String>,
    /// Name of the object, or `None` for the collection.
    pub(crate) name: Option<String>,
    /// The subresource, or `None` for the object itself.
    pub(crate) subresource: Option<&'static Subresource>,
}

impl Location {
    pub(crate) fn endpoint(&self) -> Endpoint {
        self.subresource.map_or(Endpoint::Main, |subresource| subresource.endpoint)
    }

    /// Returns the namespace, or `""` if there is none.
    pub(crate) fn namespace(&self) -> &str {
        self.namespace.as_deref().unwrap_or_default()
    }
}

/// Parses a request path. Returns `None` if it is not served.
pub(crate) fn route(path: &str) -> Option<Route> {
    let parts: Vec<String> = path.split('/').filter(|part| !part.is_empty()).map(percent_decode).collect();
    let parts: Vec<&str> = parts.iter().map(String::as_str).collect();
    if let Some((endpoint, check)) =
        parts.split_first().and_then(|(first, rest)| Some((HealthEndpoint::parse(first)?, rest)))
    {
        let check = (!check.is_empty()).then(|| check.join("/"));
        return Some(Route::Health { endpoint, check });
    }
    Some(match parts.as_slice() {
        ["version"] => Route::Version,
        ["metrics"] => Route::Metrics,
        ["husk", "time"] => Route::Time,
        ["ui"] => Route::StatusPage(PageRoute::Page),
        ["ui", "status"] => Route::StatusPage(PageRoute::Status),
        ["husk", "diagnostics"] => Route::StatusPage(PageRoute::Diagnostics),
        ["husk", "tokens"] => Route::Tokens(None),
        ["husk", "tokens", selector @ ..] => Route::Tokens(Some(selector.join("/"))),
        ["husk", "backup"] => Route::Backup,
        ["husk", "restore"] => Route::Restore,
        ["husk", "update", action @ ..] => Route::SystemUpdate(action.join("/")),
        ["husk", "modules"] => Route::Upload(UploadRoute::Modules),
        ["husk", "bundles"] => Route::Upload(UploadRoute::Bundles),
        ["api"] => Route::CoreVersions,
        ["apis"] => Route::Groups,
        ["apis", group] => Route::Group((*group).into()),
        ["api", version] => Route::Resources { group: String::new(), version: (*version).into() },
        ["apis", group, version] => Route::Resources { group: (*group).into(), version: (*version).into() },
        ["openapi", "v3"] => Route::OpenApiIndex,
        ["openapi", "v3", "api", version] => Route::OpenApi { group: String::new(), version: (*version).into() },
        ["openapi", "v3", "apis", group, version] => {
            Route::OpenApi { group: (*group).into(), version: (*version).into() }
        }
        ["openapi", "v2"] => Route::OpenApiV2,
        ["api", version, rest @ ..] => Route::Objects(location("", version, rest)?),
        ["apis", group, version, rest @ ..] => Route::Objects(location(group, version, rest)?),
        _ => return None,
    })
}

fn location(group: &str, version: &str, parts: &[&str]) -> Option<Location> {
    let in_namespace = |namespace: &str, plural: &str, rest: &[&str]| {
        let resource = resources::find(group, version, plural).filter(|resource| resource.namespaced)?;
        within_resource(resource, Some(namespace.to_owned()), rest)
    };
    match parts {
        ["namespaces", namespace, plural, rest @ ..] => in_namespace(namespace, plural, rest).or_else(|| {
            let namespaces = resources::find(group, version, "namespaces")?;
            within_resource(namespaces, None, &parts[1..])
        }),
        [plural, rest @ ..] => {
            let resource = resources::find(group, version, plural)?;
            // A namespaced object cannot be addressed without its namespace.
            if resource.namespaced && !rest.is_empty() { None } else { within_resource(resource, None, rest) }
        }
        [] => None,
    }
}

fn within_resource(resource: &'static Resource, namespace: Option<String>, parts: &[&str]) -> Option<Location> {
    let (name, subresource) = match parts {
        [] => (None, None),
        [name] => (Some(*name), None),
        [name, subresource] => (Some(*name), Some(resource.subresource(subresource)?)),
        [name, "proxy", ..] => (Some(*name), Some(resource.subresource("proxy")?)),
        _ => return None,
    };
    Some(Location { resource, namespace, name: name.map(str::to_owned), subresource })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::resource::Endpoint;

    /// Resource, namespace, name and endpoint.
    type Parts = (String, Option<String>, Option<String>, Option<Endpoint>);

    fn location(path: &str) -> Option<Parts> {
        match route(path)? {
            Route::Objects(Location { resource, namespace, name, subresource }) => {
                Some((resource.qualified(), namespace, name, subresource.map(|s| s.endpoint)))
            }
            _ => None,
        }
    }

    #[test]
    fn object_paths_are_parsed() {
        let some = |text: &str| Some(text.to_owned());
        assert_eq!(location("/api/v1/pods"), Some(("pods".into(), None, None, None)));
        assert_eq!(location("/api/v1/namespaces/a/pods/b"), Some(("pods".into(), some("a"), some("b"), None)));
        let log = Some(("pods".into(), some("a"), some("b"), Some(Endpoint::Log)));
        assert_eq!(location("/api/v1/namespaces/a/pods/b/log"), log);
        assert_eq!(location("/api/v1/namespaces/a"), Some(("namespaces".into(), None, some("a"), None)));
        let status = Some(("namespaces".into(), None, some("a"), Some(Endpoint::Status)));
        assert_eq!(location("/api/v1/namespaces/a/status"), status);
        let budgets = Some(("poddisruptionbudgets.policy".into(), some("a"), None, None));
        assert_eq!(location("/apis/policy/v1/namespaces/a/poddisruptionbudgets"), budgets);
    }

    #[test]
    fn unknown_paths_have_no_route() {
        for path in [
            "/",
            "/x",
            "/api/v2/pods",
            "/api/v1/pods/b",
            "/api/v1/namespaces/a/nodes",
            "/api/v1/namespaces/a/pods/b/jump",
            "/api/v1/namespaces/a/pods/b/log/c",
            "/apis/policy/v1/namespaces/a",
        ] {
            assert!(route(path).is_none(), "{path}");
        }
    }
}
