//! The status page at `/ui/`, and the routes that it and `husk diagnose` need in addition to the Kubernetes API.
//!
//! The page is a constant document that `build.rs` assembles. It holds no data of the node: its script requests that
//! with the user's bearer token, like any other client.

use std::io::Read as _;
use std::sync::LazyLock;

use async_trait::async_trait;
use bytes::Bytes;
use flate2::bufread::GzDecoder;
use hyper::header::{self, HeaderMap, HeaderValue};
use hyper::{Method, Request};
use serde_json::{Map, Value, json};

use crate::access::attributes::Attributes;
use crate::access::rbac;
use crate::access::user::{Requester, User};
use crate::http::api::Api;
use crate::http::query::Query;
use crate::http::respond::{self, Response};
use crate::http::route::{Route, route};
use crate::resources::NODES;
use crate::status::{ApiError, api_error};

const COMPRESSED_PAGE: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/page.html.gz"));
const CONTENT_SECURITY_POLICY: &str = include_str!(concat!(env!("OUT_DIR"), "/page-policy.txt"));

/// The page. All responses share it, because an unauthenticated client can keep many of them unread.
static PAGE: LazyLock<Vec<u8>> = LazyLock::new(|| {
    let mut html = Vec::new();
    // The data is a constant that the tests decompress.
    let _ = GzDecoder::new(COMPRESSED_PAGE).read_to_end(&mut html);
    html.shrink_to_fit();
    html
});

/// The source of the facts about a node that no Kubernetes object holds.
#[async_trait]
pub trait Inspector: Send + Sync + 'static {
    /// Returns further fields for `/ui/status`. The usage history is that of `pod`, which has the form
    /// `namespace/name`, or else that of the machine.
    async fn status(&self, pod: Option<&str>) -> Map<String, Value>;

    /// Returns the response of `/husk/diagnostics`: the text of the node's system logs and settings, by file name.
    async fn files(&self) -> Map<String, Value>;
}

/// A route of this module.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PageRoute {
    /// `/ui/`
    Page,
    /// `/ui/status`
    Status,
    /// `/husk/diagnostics`
    Diagnostics,
}

fn page_route<B>(request: &Request<B>) -> Option<PageRoute> {
    match route(request.uri().path()) {
        Some(Route::StatusPage(found)) if request.method() == Method::GET => Some(found),
        _ => None,
    }
}

/// Returns whether the page's own rule allows a request, so that it needs no RBAC rule for its URL.
///
/// Every authenticated user may load the page. Users who can list the pods of all namespaces may read the status, so
/// that the ClusterRole `view` is sufficient without differing from upstream's.
pub(crate) async fn allows<B>(api: &Api, user: &User, request: &Request<B>) -> Result<bool, ApiError> {
    match page_route(request) {
        Some(PageRoute::Page) => Ok(true),
        Some(PageRoute::Status) => {
            let action = Attributes { verb: "list", resource: "pods", ..Attributes::default() };
            Ok(rbac::decide(api.objects(), user, &action).await?.is_allowed)
        }
        Some(PageRoute::Diagnostics) => Ok(false),
        None => Ok(redirect(request).is_some()),
    }
}

/// Returns a redirect to the page if a browser, or a program such as curl, requests `/`. API clients get none.
pub(crate) fn redirect<B>(request: &Request<B>) -> Option<Response> {
    let headers = request.headers();
    let accepts_page = accepts_html(headers) || headers.get(header::ACCEPT).is_some_and(|value| value == "*/*");
    if request.method() != Method::GET || request.uri().path() != "/" || !accepts_page {
        return None;
    }

    let mut response = respond::bytes(302, "text/plain", Bytes::from_static(b"The status page is at /ui/.\n"));
    // A relative location also works behind a proxy.
    response.headers_mut().insert(header::LOCATION, HeaderValue::from_static("ui/"));
    Some(response)
}

/// Returns the response for a browser that opens the page without a valid token, or `None` for other requests.
///
/// A browser cannot send a bearer token when it opens a URL. The body of the 401 is therefore the page, which asks for one.
pub(crate) fn sign_in<B>(request: &Request<B>) -> Option<Response> {
    if !accepts_html(request.headers()) {
        return None;
    }
    let mut response = if page_route(request) == Some(PageRoute::Page) { page(401) } else { redirect(request)? };
    response.headers_mut().insert(header::WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
    response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
    Some(response)
}

fn accepts_html(headers: &HeaderMap) -> bool {
    headers.get(header::ACCEPT).and_then(|value| value.to_str().ok()).is_some_and(|value| value.contains("text/html"))
}

/// Handles an authorized GET request.
pub(crate) async fn serve(api: &Api, route: PageRoute, query: &Query) -> Result<Response, ApiError> {
    let fields = match route {
        PageRoute::Page => return Ok(page(200)),
        PageRoute::Status => status(api, query.get("pod")).await?,
        PageRoute::Diagnostics => api.parts().inspector.get().ok_or_else(ApiError::no_such_path)?.files().await,
    };
    Ok(respond::json(200, &Value::Object(fields)))
}

fn page(code: u16) -> Response {
    let mut response = respond::bytes(code, "text/html; charset=utf-8", Bytes::from_static(PAGE.as_slice()));
    for (name, value) in [
        (header::CONTENT_SECURITY_POLICY, CONTENT_SECURITY_POLICY),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (header::REFERRER_POLICY, "no-referrer"),
    ] {
        response.headers_mut().insert(name, HeaderValue::from_static(value));
    }
    response
}

pub(super) async fn status(api: &Api, pod: Option<&str>) -> Result<Map<String, Value>, ApiError> {
    let name = api.node_info().node_name.as_str();
    let node = api.objects().get(&NODES.key("", name)).await.map_err(|error| api_error(error, &NODES, name))?;
    let node = node.unwrap_or_default();
    let mut checks = Vec::new();
    for check in api.checks() {
        let error = (check.look)().await.err();
        checks.push(json!({"name": check.name, "error": error}));
    }
    let mut fields = match api.parts().inspector.get() {
        Some(inspector) => inspector.status(pod).await,
        None => Map::new(),
    };
    let own: [(&str, Value); 6] = [
        ("name", name.into()),
        ("user", Requester::current().map(|requester| requester.user.name.clone()).into()),
        ("now", jiff::Timestamp::now().to_string().into()),
        ("checks", checks.into()),
        ("node", node["status"].as_object().cloned().unwrap_or_default().into()),
        ("unschedulable", (node["spec"]["unschedulable"] == true).into()),
    ];
    fields.extend(own.map(|(key, value)| (key.to_owned(), value)));
    Ok(fields)
}

#[cfg(test)]
mod tests {
    use base64::prelude::{BASE64_STANDARD, Engine as _};
    use http_body_util::BodyExt as _;
    use sha2::{Digest as _, Sha256};

    use super::*;

    fn request(method: &str, path: &str, accept: &str) -> Request<()> {
        Request::builder().method(method).uri(path).header(header::ACCEPT, accept).body(()).expect("a request")
    }

    #[tokio::test]
    async fn policy_allows_the_embedded_code() {
        let body = page(200).into_body().collect().await.expect("a body").to_bytes();
        let html = std::str::from_utf8(&body).expect("UTF-8");
        assert!(html.ends_with("</html>\n"));
        for (kind, start) in [("script", "<script type=\"module\">"), ("style", "<style>")] {
            let (_, rest) = html.split_once(start).expect("a start tag");
            let (code, _) = rest.split_once(&format!("</{kind}>")).expect("an end tag");
            let source = format!("{kind}-src 'sha256-{}';", BASE64_STANDARD.encode(Sha256::digest(code)));
            assert!(!code.is_empty() && CONTENT_SECURITY_POLICY.contains(&source), "{source}");
        }
    }

    #[tokio::test]
    async fn responses_share_one_buffer() {
        let frame = page(401).into_body().frame().await.expect("a frame").expect("no error");
        assert_eq!(frame.into_data().expect("data").as_ptr(), PAGE.as_ptr());
    }

    #[test]
    fn only_browsers_get_the_sign_in_form() {
        let code = |method, path, accept| sign_in(&request(method, path, accept)).map(|form| form.status().as_u16());
        assert_eq!(code("GET", "/ui/", "text/html,*/*"), Some(401));
        assert_eq!(code("GET", "/ui", "text/html"), Some(401));
        assert_eq!(code("GET", "/ui/", "application/json"), None);
        assert_eq!(code("GET", "/ui/status", "text/html"), None);
        assert_eq!(code("GET", "/", "text/html"), Some(302));
        assert_eq!(code("GET", "/", "*/*"), None);
        assert_eq!(code("POST", "/ui/", "text/html"), None);
    }
}
