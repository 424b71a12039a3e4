//! The requests of the OCI distribution API that a pull needs, for one image and one login.

use std::fmt;
use std::time::Duration;

use bytes::Bytes;
use husk_util::ReceiveWindow;
use hyper::header::{ACCEPT, CONTENT_RANGE, HeaderMap, HeaderName, HeaderValue, RANGE};
use hyper::{Method, StatusCode};
use url::Url;

use super::failure::{Failure, PullErrorKind, Retry};
use super::http::Response;
use super::rejection::Rejection;
use super::session::Session;
use super::transport::Transport;
use crate::access::Login;
use crate::layout::MAX_DOCUMENT;
use crate::{Digest, Reference, oci};

/// Accepted manifest media types.
const MANIFESTS: [&str; 4] = [oci::MANIFEST, oci::INDEX, oci::DOCKER_MANIFEST, oci::DOCKER_LIST];
/// Maximum number of consecutive attempts that bring no data.
pub(super) const MAX_ATTEMPTS: usize = 4;
/// Delay before a request is repeated on a new connection.
pub(super) const RECONNECT_DELAY: Duration = Duration::from_millis(50);
/// Longest `Retry-After` delay that a pull waits for. A longer one fails the pull.
pub(super) const MAX_WAIT: Duration = Duration::from_secs(5);

/// A client for the repository of one image.
pub(super) struct Registry<'a> {
    pub(super) session: Session<'a>,
    /// Maximum time without received data during a download.
    pub(super) idle: Duration,
}

/// The streaming body of a blob download.
pub(super) struct BlobStream {
    response: Response,
    window: ReceiveWindow,
    /// Whether the stream starts at the requested offset. Otherwise it starts at the beginning of the blob.
    pub(super) is_resumed: bool,
}

impl<'a> Registry<'a> {
    pub(super) fn new(
        transport: &'a Transport,
        image: &'a Reference,
        login: Option<&'a Login>,
        idle: Duration,
    ) -> Self {
        Self { session: Session::new(transport, image, login), idle }
    }

    /// Authenticates, if the registry requires it.
    pub(super) async fn authenticate(&self) -> Result<(), Failure> {
        retrying(async || self.session.authenticate().await).await
    }

    /// Returns the digest of the image's top-level manifest from a HEAD request, which registries do not count as a
    /// pull. Returns `None` if the response has none; a GET request then yields the manifest or a better error.
    pub(super) async fn head(&self) -> Result<Option<Digest>, Failure> {
        retrying(async || {
            let response = self.request_manifest(Method::HEAD, None).await?;
            match response.status() {
                StatusCode::OK => Ok(self.session.image.digest().or_else(|| content_digest(&response))),
                StatusCode::TOO_MANY_REQUESTS | StatusCode::SERVICE_UNAVAILABLE => {
                    Err(self.failure(response, false).await)
                }
                _ => Ok(None),
            }
        })
        .await
    }

    /// Fetches the raw manifest of the image, or the manifest with the given digest.
    pub(super) async fn manifest(&self, digest: Option<Digest>) -> Result<(Digest, Vec<u8>), Failure> {
        let (announced, bytes) = retrying(async || {
            let mut response = self.request_manifest(Method::GET, digest).await?;
            if !response.status().is_success() {
                return Err(self.failure(response, true).await);
            }
            Ok((content_digest(&response), self.session.transport.body(&mut response, MAX_DOCUMENT).await?))
        })
        .await?;
        if bytes.len() as u64 > MAX_DOCUMENT {
            return Err(self.refused(format!("manifest is bigger than this node's limit of {MAX_DOCUMENT} bytes")));
        }
        let found = Digest::of(&bytes);
        match digest.or(self.session.image.digest()).or(announced) {
            Some(expected) if expected != found => {
                Err(self.refused(format!("manifest {expected} has the digest {found}: it was modified in transit")))
            }
            _ => Ok((found, bytes)),
        }
    }

    /// Fetches the manifest with another tag of the repository. Returns `None` if the registry does not serve it.
    pub(super) async fn tagged(&self, tag: &str) -> Result<Option<Vec<u8>>, Failure> {
        let url = &self.url("manifests", tag);
        let headers = &header(ACCEPT, &MANIFESTS.join(", "));

        retrying(async || {
            let mut response = self.session.send(Method::GET, url, headers).await?;
            let is_served = response.status().is_success();
            // The body of an error is read too, so that the connection can be used again.
            let body = self.session.transport.body(&mut response, MAX_DOCUMENT).await?;
            Ok(is_served.then_some(body))
        })
        .await
    }

    async fn request_manifest(&self, method: Method, digest: Option<Digest>) -> Result<Response, Failure> {
        let image = self.session.image;
        let name = digest.or(image.digest()).map_or_else(|| image.tag().to_owned(), String::from);
        self.session.send(method, &self.url("manifests", &name), &header(ACCEPT, &MANIFESTS.join(", "))).await
    }

    /// Starts a blob download at offset `from`, if the registry supports range requests.
    pub(super) async fn blob(&self, blob: Digest, from: u64) -> Result<BlobStream, Failure> {
        let url = self.url("blobs", &blob.to_string());
        let response = self.session.send(Method::GET, &url, &header(RANGE, &format!("bytes={from}-"))).await?;
        let response = match response.status() {
            StatusCode::PARTIAL_CONTENT if range_start(&response).is_none_or(|start| start == from) => {
                return Ok(BlobStream { window: response.receive_window(), response, is_resumed: true });
            }
            // The server cannot send this range, so start over.
            StatusCode::PARTIAL_CONTENT | StatusCode::RANGE_NOT_SATISFIABLE => {
                self.session.send(Method::GET, &url, &HeaderMap::new()).await?
            }
            _ => response,
        };
        if response.status().is_success() {
            return Ok(BlobStream { window: response.receive_window(), response, is_resumed: false });
        }
        let server = self.session.transport.server(response.url());
        match self.failure(response, false).await {
            failure if failure.why() == PullErrorKind::Unknown => {
                Err(self.refused(format!("{server} has no blob {blob}, which the image needs")))
            }
            failure => Err(failure),
        }
    }

    /// Returns the next chunk of a blob, or `None` at the end of the response.
    pub(super) async fn next(&self, blob: &mut BlobStream) -> Result<Option<Bytes>, Failure> {
        let chunk = self.session.transport.chunk(&mut blob.response, self.idle).await?;
        Ok(chunk.inspect(|chunk| blob.window.record(chunk.len())))
    }

    /// Returns a failure for invalid content from the registry.
    pub(super) fn refused(&self, detail: impl fmt::Display) -> Failure {
        self.failed(PullErrorKind::Refused, detail)
    }

    /// Returns a failure whose message names the image.
    pub(super) fn failed(&self, why: PullErrorKind, detail: impl fmt::Display) -> Failure {
        Failure::new(why, format!("{}: {detail}", self.session.image))
    }

    pub(super) fn url(&self, kind: &str, name: &str) -> Url {
        let mut url = self.session.transport.base.clone();
        url.set_path(&format!("/v2/{}/{kind}/{name}", self.session.image.path()));
        url
    }

    /// Converts an error response.
    async fn failure(&self, response: Response, quote_body: bool) -> Failure {
        let Session { transport, image, .. } = &self.session;
        let rejection = Rejection::read(transport, response, quote_body).await;
        if let Some(failure) = rejection.unavailable(transport) {
            return failure;
        }
        match (rejection.status, &*rejection.code) {
            (401 | 403, _) | (_, "UNAUTHORIZED" | "DENIED") => self.session.forbidden(&rejection),
            (404, _) | (_, "MANIFEST_UNKNOWN" | "NAME_UNKNOWN" | "NAME_INVALID" | "BLOB_UNKNOWN" | "NOT_FOUND") => {
                Failure::new(PullErrorKind::Unknown, format!("registry {} has no {image}", transport.host))
            }
            _ => self.session.invalid(&rejection.url, &rejection.describe()),
        }
    }
}

/// Repeats a small request if its connection was cut, or if the server asks for a short delay.
pub(super) async fn retrying<T>(request: impl AsyncFn() -> Result<T, Failure>) -> Result<T, Failure> {
    for _ in 1..MAX_ATTEMPTS {
        let delay = match request().await {
            Err(Failure { retry: Some(Retry::Cut), .. }) => RECONNECT_DELAY,
            Err(Failure { retry: Some(Retry::After(delay)), .. }) if delay <= MAX_WAIT => delay.max(RECONNECT_DELAY),
            result => return result,
        };
        tokio::time::sleep(delay).await;
    }
    request().await
}

fn header(name: HeaderName, value: &str) -> HeaderMap {
    HeaderValue::from_str(value).into_iter().map(|value| (name.clone(), value)).collect()
}

fn content_digest(response: &Response) -> Option<Digest> {
    response.headers().get("docker-content-digest")?.to_str().ok()?.parse().ok()
}

/// Returns the first offset in a header such as `Content-Range: bytes 100-199/200`.
fn range_start(response: &Response) -> Option<u64> {
    let range = response.headers().get(CONTENT_RANGE)?.to_str().ok()?;
    range.strip_prefix("bytes ")?.split_once('-')?.0.parse().ok()
}
