//! Logs each request that writes, or that connects to a container, with its user. Bodies and queries may hold secrets,
//! so only the name and the digest of an upload are taken from them.

use std::net::IpAddr;

use hyper::Request;
use hyper::body::Incoming;
use serde_json::Value;

use super::request_info::RequestInfo;
use crate::access::attributes::Attributes;
use crate::access::user::User;
use crate::http::query::Query;
use crate::http::respond::{Payload, Response};
use crate::resources::access::{AUTHENTICATION_GROUP, AUTHORIZATION_GROUP};

/// Maximum number of characters logged of a value that the client chooses.
const MAX_CHARS: usize = 256;

/// The log entry of a request. It is logged when it is dropped, so that a client cannot avoid it by disconnecting.
pub(super) struct AuditEntry {
    info: RequestInfo,
    client: Option<IpAddr>,
    user: String,
    token: Option<String>,
    impersonated: Option<String>,
    is_dry_run: bool,
    /// Name of the created object or the uploaded file, which the path does not contain.
    created: Option<String>,
    /// Digest of an uploaded module.
    digest: Option<String>,
    /// Status code of the response, if there was one.
    code: Option<u16>,
}

impl AuditEntry {
    /// Returns the entry for a request, or `None` if it only reads.
    pub(super) fn new(user: &User, client: Option<IpAddr>, request: &Request<Incoming>) -> Option<Self> {
        let info = RequestInfo::new(request.method(), request.uri());
        if !is_write(&info.attributes()) {
            return None;
        }

        let query = Query::parse(request.uri().query().unwrap_or_default());
        let is_upload = matches!(request.uri().path(), "/husk/modules" | "/husk/bundles");
        let of_upload = |parameter| query.get(parameter).filter(|_| is_upload).map(str::to_owned);
        let impersonated = request.headers().get("impersonate-user");
        Some(Self {
            info,
            client,
            user: user.name.clone(),
            token: user.token.as_ref().map(|used| used.token.id().to_owned()),
            impersonated: impersonated.map(|name| String::from_utf8_lossy(name.as_bytes()).into_owned()),
            is_dry_run: query.dry_run().unwrap_or(false),
            created: of_upload("name"),
            digest: of_upload("digest"),
            code: None,
        })
    }

    /// Logs the entry with the outcome of the request.
    pub(super) fn finish(mut self, response: &Response) {
        self.code = Some(response.status().as_u16());
        if self.code == Some(201)
            && self.info.attributes().name.is_empty()
            && let Payload::Whole(Some(body)) = response.body()
            && let Ok(object) = serde_json::from_slice::<Value>(body)
        {
            self.created = object["metadata"]["name"].as_str().map(str::to_owned);
        }
    }
}

impl Drop for AuditEntry {
    fn drop(&mut self) {
        let action = self.info.attributes();
        // Leader election renews a Lease every few seconds, and the log may be on flash.
        if action.resource == "leases" && matches!(action.verb, "update" | "patch") && self.code == Some(200) {
            return;
        }
        tracing::info!(
            client = self.client.map(tracing::field::display),
            user = self.user.as_str(),
            token = self.token.as_deref(),
            impersonated = self.impersonated.as_deref().and_then(truncated),
            verb = truncated(action.verb),
            path = action.path.and_then(truncated),
            resource = truncated(action.resource),
            namespace = truncated(action.namespace),
            name = truncated(self.created.as_deref().unwrap_or(action.name)),
            digest = self.digest.as_deref().and_then(truncated),
            dry_run = self.is_dry_run.then_some(true),
            code = self.code,
            "API write"
        );
    }
}

/// Returns whether an action can change something. Reviews use the verb `create`, but store nothing.
fn is_write(action: &Attributes<'_>) -> bool {
    !matches!(action.verb, "get" | "list" | "watch" | "head" | "options")
        && !matches!(action.group, AUTHENTICATION_GROUP | AUTHORIZATION_GROUP)
}

/// Returns the start of a text, or `None` if it is empty.
fn truncated(text: &str) -> Option<&str> {
    let end = text.char_indices().nth(MAX_CHARS).map_or(text.len(), |(index, _)| index);
    (end > 0).then(|| &text[..end])
}
