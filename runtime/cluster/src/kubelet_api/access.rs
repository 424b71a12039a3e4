//! Authentication and authorization of callers, with the attributes and cache lifetimes of a kubelet.

use std::path::PathBuf;
use std::time::Duration;

use husk_api::json::{text, texts};
use husk_apiserver::ApiError;
use hyper::header::AUTHORIZATION;
use hyper::{HeaderMap, Method};
use serde_json::{Value, json};
use tokio::sync::Semaphore;
use tokio_rustls::rustls::pki_types::CertificateDer;

use super::KubeletApiConfig;
use super::cache::Cache;
use crate::inbound::tls;
use crate::{Backoff, Client, Error};

/// Maximum number of reviews of one kind that run at a time.
const MAX_CONCURRENT_REVIEWS: usize = 4;
/// Maximum time for which a review waits for its turn.
const QUEUE_TIMEOUT: Duration = Duration::from_secs(60);
/// Maximum number of attempts for a review that fails with a transient error.
const ATTEMPTS: usize = 3;
/// Maximum length of a bearer token. It limits the traffic that an unauthenticated request can cause.
const MAX_TOKEN_LENGTH: usize = 16 << 10;
/// Time by which the client's estimate of the API server's clock may be behind.
const SERVER_TIME_LAG: Duration = Duration::from_secs(2);

/// A kind of review.
struct Kind {
    name: &'static str,
    api_version: &'static str,
    path: &'static str,
    /// The field of the status that holds the decision.
    decision: &'static str,
    /// Time for which a positive decision is cached.
    positive_lifetime: Duration,
    /// Time for which a negative decision is cached.
    negative_lifetime: Duration,
}

const TOKEN_REVIEW: Kind = Kind {
    name: "TokenReview",
    api_version: "authentication.k8s.io/v1",
    path: "/apis/authentication.k8s.io/v1/tokenreviews",
    decision: "authenticated",
    positive_lifetime: Duration::from_secs(120),
    negative_lifetime: Duration::from_secs(120),
};

const ACCESS_REVIEW: Kind = Kind {
    name: "SubjectAccessReview",
    api_version: "authorization.k8s.io/v1",
    path: "/apis/authorization.k8s.io/v1/subjectaccessreviews",
    decision: "allowed",
    positive_lifetime: Duration::from_secs(300),
    negative_lifetime: Duration::from_secs(30),
};

/// Decides which requests may proceed.
pub(super) struct Access {
    node_name: String,
    client: Client,
    client_ca_file: Option<PathBuf>,
    tokens: Reviewer,
    permissions: Reviewer,
}

/// A refused request.
pub(super) struct Refusal {
    /// The response.
    pub(super) error: ApiError,
    /// The cause and the remedy for the node's log, or `None` if the caller presented no usable credentials.
    pub(super) advice: Option<String>,
}

impl Access {
    pub(super) fn new(config: &KubeletApiConfig, client: &Client) -> Self {
        Self {
            node_name: config.node_name.clone(),
            client: client.clone(),
            client_ca_file: config.client_ca_file.clone(),
            tokens: Reviewer::new(&TOKEN_REVIEW),
            permissions: Reviewer::new(&ACCESS_REVIEW),
        }
    }

    /// Checks a request from a caller that has proved possession of the key of `chain`, which may be empty.
    pub(super) async fn check(
        &self,
        chain: &[CertificateDer<'static>],
        method: &Method,
        path: &str,
        headers: &HeaderMap,
    ) -> Result<(), Refusal> {
        let user = self.authenticate(chain, headers).await?;
        let name = &user.name;
        let (verb, subresources) = (verb(method), subresources(path));
        let mut spec = json!({"user": name, "uid": user.uid, "groups": user.groups, "extra": user.extra});
        for subresource in subresources {
            spec["resourceAttributes"] = json!({
                "verb": verb, "version": "v1", "resource": "nodes", "subresource": subresource, "name": self.node_name,
            });
            match self.permissions.review(&self.client, &spec).await {
                Ok(Some(_)) => return Ok(()),
                Ok(None) => {}
                Err(error) => {
                    let message = format!(
                        "Authorization error (user={name}, verb={verb}, resource=nodes, subresource={subresource})"
                    );
                    let advice = Some(format!("the SubjectAccessReview for {name} failed: {error}"));
                    return Err(Refusal { error: ApiError::new(500, "InternalError", message), advice });
                }
            }
        }
        let list = subresources.join(" ");
        let message = format!("Forbidden (user={name}, verb={verb}, resource=nodes, subresource(s)=[{list}])\n");
        let advice = format!(
            "{name} may not {verb} nodes/{}; if it is the API server, bind it to the ClusterRole \
             system:kubelet-api-admin",
            subresources[0]
        );
        Err(Refusal { error: ApiError::new(403, "Forbidden", message), advice: Some(advice) })
    }

    /// Returns the caller. The certificate is checked for each request, because it may expire.
    async fn authenticate(&self, chain: &[CertificateDer<'static>], headers: &HeaderMap) -> Result<Caller, Refusal> {
        let mut advice = None;
        if !chain.is_empty() {
            // The API server's time is used if it is known, because the node's clock may be far off.
            let now = self.client.now() + SERVER_TIME_LAG;
            let authorities = tls::authorities(self.client_ca_file.as_deref(), &self.client);
            match authorities.and_then(|authorities| tls::verify_client(chain, authorities, now)) {
                Ok(info) => {
                    return Ok(Caller::new(info.common_name, info.organizations));
                }
                Err(cause) => {
                    advice = Some(format!(
                        "{cause}; if another CA issues the cluster's client certificates, set \
                         authentication.x509.clientCAFile"
                    ));
                }
            }
        }
        if let Some(token) = bearer_token(headers) {
            match self.tokens.review(&self.client, &json!({"token": token})).await {
                Ok(Some(status)) if status["user"].is_object() => return Ok(Caller::from_user_info(&status["user"])),
                Ok(_) => {}
                Err(error) => advice = Some(format!("the TokenReview failed: {error}")),
            }
        }
        Err(Refusal { error: ApiError::new(401, "Unauthorized", "Unauthorized"), advice })
    }
}

/// Sends the reviews of one kind and caches their results.
struct Reviewer {
    kind: &'static Kind,
    cache: Cache,
    permits: Semaphore,
}

impl Reviewer {
    fn new(kind: &'static Kind) -> Self {
        Self { kind, cache: Cache::default(), permits: Semaphore::new(MAX_CONCURRENT_REVIEWS) }
    }

    /// Returns the status of a review if its decision is positive. Errors are not cached.
    async fn review(&self, client: &Client, spec: &Value) -> Result<Option<Value>, Error> {
        let positive = |status: Value| (status[self.kind.decision] == true).then_some(status);
        let key = spec.to_string();
        if let Some(status) = self.cache.get(&key) {
            return Ok(positive(status));
        }
        // The semaphore is never closed.
        let _permit = tokio::time::timeout(QUEUE_TIMEOUT, self.permits.acquire())
            .await
            .map_err(|_| Error::unreachable("earlier reviews still await the API server; retry later".into()))?;
        // An equal request may have completed in the meantime.
        if let Some(status) = self.cache.get(&key) {
            return Ok(positive(status));
        }
        let object = json!({"apiVersion": self.kind.api_version, "kind": self.kind.name, "spec": spec});
        let mut backoff = Backoff::new(Duration::from_millis(500), Duration::from_secs(2));
        let mut attempt = 1;
        let review = loop {
            match client.create(self.kind.path, &object).await {
                Err(error) if error.is_transient() && attempt < ATTEMPTS => attempt += 1,
                result => break result?,
            }
            tokio::time::sleep(backoff.next_delay()).await;
        };
        let status = positive(review["status"].clone());
        let lifetime = if status.is_some() { self.kind.positive_lifetime } else { self.kind.negative_lifetime };
        self.cache.insert(&key, status.clone().unwrap_or_default(), lifetime);
        Ok(status)
    }
}

/// An authenticated caller. `uid` and `extra` are only passed on from a TokenReview to a SubjectAccessReview.
struct Caller {
    name: String,
    groups: Vec<String>,
    uid: Value,
    extra: Value,
}

impl Caller {
    /// Adds the group of all authenticated users, unless the caller is anonymous or has it already.
    fn new(name: String, mut groups: Vec<String>) -> Self {
        let is_classified =
            groups.iter().any(|group| group == "system:authenticated" || group == "system:unauthenticated");
        if !is_classified && name != "system:anonymous" {
            groups.push("system:authenticated".into());
        }
        Self { name, groups, uid: Value::Null, extra: Value::Null }
    }

    fn from_user_info(user: &Value) -> Self {
        let groups = texts(&user["groups"]).into_iter().map(String::from).collect();
        Self {
            uid: user["uid"].clone(),
            extra: user["extra"].clone(),
            ..Self::new(text(&user["username"]).into(), groups)
        }
    }
}

fn bearer_token(headers: &HeaderMap) -> Option<&str> {
    let mut words = headers.get(AUTHORIZATION)?.to_str().ok()?.split_ascii_whitespace();
    let (scheme, token) = (words.next()?, words.next()?);
    (scheme.eq_ignore_ascii_case("bearer") && token.len() <= MAX_TOKEN_LENGTH).then_some(token)
}

fn verb(method: &Method) -> &'static str {
    match method.as_str() {
        "GET" => "get",
        "POST" => "create",
        "PUT" => "update",
        "PATCH" => "patch",
        "DELETE" => "delete",
        _ => "",
    }
}

/// Returns the subresources of the Node, of which the caller needs access to at least one.
fn subresources(path: &str) -> &'static [&'static str] {
    match path.split('/').nth(1).unwrap_or_default() {
        "metrics" => &["metrics"],
        "stats" => &["stats"],
        "logs" => &["log"],
        "pods" | "runningpods" => &["pods", "proxy"],
        "healthz" => &["healthz", "proxy"],
        "configz" => &["configz", "proxy"],
        _ => &["proxy"],
    }
}
