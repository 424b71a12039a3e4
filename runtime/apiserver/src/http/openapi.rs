//! OpenAPI documents. Their operations let clients delegate field validation to the server. With the Cargo feature
//! `openapi`, they also have the schemas that `kubectl explain` prints and from which `kubectl apply` computes patches.

#[cfg(feature = "openapi")]
mod schemas;

use std::hash::Hasher as _;

use hyper::header::{CACHE_CONTROL, HeaderValue};
use serde_json::{Map, Value, json};

use crate::http::query::Query;
use crate::http::respond::{self, Response};
use crate::resource::Resource;
use crate::resources::RESOURCES;
use crate::status::ApiError;

/// Lets a client keep a document for a year. The URL changes with the content.
const IMMUTABLE: &str = "public, immutable, max-age=31536000";

/// Serves `/openapi/v3`.
pub(crate) fn index() -> Response {
    let hash = content_hash();
    let entries = RESOURCES.iter().map(|resource| {
        let path = root(resource.group, resource.version);
        let entry = json!({"serverRelativeURL": format!("/openapi/v3/{path}?hash={hash}")});
        (path, entry)
    });
    respond::json(200, &json!({"paths": entries.collect::<Map<_, _>>()}))
}

/// Serves `/openapi/v3/…`. `query` is the part of the URL after the `?`.
pub(crate) fn document(group: &str, version: &str, query: Option<&str>) -> Response {
    let served: Vec<&Resource> =
        RESOURCES.iter().copied().filter(|resource| resource.group == group && resource.version == version).collect();
    if served.is_empty() {
        return respond::error(&ApiError::no_such_path());
    }
    let paths = Value::Object(served.iter().copied().map(path).collect());
    let info = json!({"title": "Husk", "version": env!("CARGO_PKG_VERSION")});
    // The schemas are copied as text, because parsing them would take megabytes.
    let mut document = format!(r#"{{"openapi":"3.0.0","info":{info},"paths":{paths},"components":{{"schemas":{{"#);
    #[cfg(feature = "openapi")]
    schemas::append(&served, &mut document);
    document.push_str("}}}");
    let mut response = respond::bytes(200, "application/json", document.into());
    if Query::parse(query.unwrap_or_default()).get("hash") == Some(&content_hash()) {
        response.headers_mut().insert(CACHE_CONTROL, HeaderValue::from_static(IMMUTABLE));
    }
    response
}

/// Serves `/openapi/v2`: an empty document in protobuf, the only format that old clients read.
pub(crate) fn v2() -> Response {
    respond::bytes(200, "application/com.github.proto-openapi.spec.v2.v1.0+protobuf", bytes::Bytes::new())
}

/// Returns the cache key of the documents, which covers everything that they are built from.
fn content_hash() -> String {
    let mut hasher = fnv::FnvHasher::default();
    hasher.write(env!("CARGO_PKG_VERSION").as_bytes());
    #[cfg(feature = "openapi")]
    hasher.write(schemas::COMPRESSED);
    for resource in RESOURCES {
        hasher.write(path(resource).1.to_string().as_bytes());
    }
    format!("{:016X}", hasher.finish())
}

fn root(group: &str, version: &str) -> String {
    if group.is_empty() { format!("api/{version}") } else { format!("apis/{group}/{version}") }
}

/// Returns the path item whose `patch` operation advertises server-side field validation.
fn path(resource: &Resource) -> (String, Value) {
    let namespace = if resource.namespaced { "/namespaces/{namespace}" } else { "" };
    let path = format!("/{}{namespace}/{}/{{name}}", root(resource.group, resource.version), resource.plural);
    let parameter = |name: &str| json!({"name": name, "in": "query", "schema": {"type": "string"}});
    let parameters = ["dryRun", "fieldManager", "fieldValidation", "force"].map(parameter);
    let mut operation = json!({
        "x-kubernetes-action": "patch",
        "x-kubernetes-group-version-kind":
            {"group": resource.group, "version": resource.version, "kind": resource.kind},
        "parameters": parameters,
        "responses": {"200": {"description": "OK"}},
    });
    // If strategic merge patches are advertised, `kubectl apply` takes the merge keys from the schemas. Otherwise it
    // uses the types that it was compiled with.
    if cfg!(feature = "openapi") {
        let types = ["apply-patch+yaml", "json-patch+json", "merge-patch+json", "strategic-merge-patch+json"];
        for media_type in types {
            operation["requestBody"]["content"][format!("application/{media_type}")] = json!({"schema": {}});
        }
    }
    (path, json!({"patch": operation}))
}
