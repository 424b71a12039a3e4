//! Pushes an image of a bundle, with its precompiled code and the bundle's signatures, to a registry.

use std::time::Duration;

use bytes::Bytes;
use husk_util::{check_size, read_limited};
use hyper::Method;
use hyper::header::{CONTENT_LENGTH, CONTENT_TYPE, HeaderMap, HeaderValue, LOCATION};
use url::Url;

use super::access::RegistryAccess;
use super::client::Registry;
use super::config::Registries;
use super::failure::{Failure, PullErrorKind, PullFailure};
use super::http::Response;
use super::keyring::Keyring;
use super::packed;
use super::pull::Pull;
use super::rejection::Rejection;
use super::transport::Transport;
use crate::bundle::{Bundle, SignedImage};
use crate::oci::{Descriptor, INDEX, MANIFEST};
use crate::{Digest, Reference};

/// Timeout for a request that uploads a blob. The response follows the last byte.
const UPLOAD_TIMEOUT: Duration = Duration::from_secs(30 * 60);

/// The result of a push.
pub struct Pushed {
    /// The digest that the image's tag has.
    pub digest: Digest,
    /// The reason why the registry lacks smaller forms of the image's blobs.
    pub warning: Option<String>,
}

/// Pushes the image `name` of a bundle to the registry in that name, with deltas against the tags `bases`. Without any,
/// they are the preceding tags of the repository.
///
/// # Errors
/// Fails if the bundle has no such image, or if the registry is unreachable or rejects it.
pub fn push(
    bundle: &Bundle,
    name: &Reference,
    registries: &Registries,
    keys: &Keyring,
    bases: &[String],
    access: &RegistryAccess,
) -> Result<Pushed, PullFailure> {
    let image = bundle.signed_image(name).ok_or_else(|| local(format!("the bundle has no image {name}")))?;
    // A workstation may share a node's configuration, but not its network.
    let request = Pull { proxy: None, ..Pull::without_store(name, registries, keys, access)? };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(|error| local(format!("cannot start Tokio: {error}")))?;
    runtime.block_on(push_with_logins(&request, &image, bases)).map_err(|failure| failure.reported)
}

pub(super) fn local(message: String) -> PullFailure {
    PullFailure::new(PullErrorKind::Node, message)
}

/// Tries each login in turn, until the registry accepts one.
async fn push_with_logins(request: &Pull, image: &SignedImage<'_>, bases: &[String]) -> Result<Pushed, Failure> {
    let mut transport = Transport::new(request, image.name.registry())?;
    transport.upload_timeout = UPLOAD_TIMEOUT;
    let mut denials = Vec::new();
    for login in request.logins_to_try() {
        let mut registry = Registry::new(&transport, image.name, login, request.idle);
        registry.session.actions = "pull,push";
        match upload(&registry, image, bases).await {
            Err(failure) if failure.why() == PullErrorKind::Denied => denials.push(failure.reported.message),
            result => return result,
        }
    }
    denials.extend(request.problems.iter().cloned());
    Err(Failure::new(PullErrorKind::Denied, denials.join("; ")))
}

/// Uploads the blobs, the manifest and the index. The tag moves last, so an interrupted push leaves it unchanged.
async fn upload(registry: &Registry<'_>, image: &SignedImage<'_>, bases: &[String]) -> Result<Pushed, Failure> {
    registry.authenticate().await?;
    for blob in std::iter::once(&image.manifest.config).chain(&image.manifest.layers) {
        upload_bytes(registry, blob.digest, || read_blob(image, blob)).await?;
    }
    let url = registry.url("manifests", &image.digest.to_string());
    send(registry, Method::PUT, &url, MANIFEST, image.layout.verified_document(image.digest)?).await?;

    let warning = match packed::publish::publish(registry, image, bases).await {
        Ok(warning) => warning,
        Err(failure) if !bases.is_empty() => return Err(failure),
        // Some registries accept only the media types that they know.
        Err(failure) => Some(format!("nodes will download the whole image: {}", failure.reported.message)),
    };

    let index = serde_json::to_vec(&image.index).map_err(|error| local(error.to_string()))?;
    let digest = Digest::of(&index);
    send(registry, Method::PUT, &registry.url("manifests", image.name.tag()), INDEX, index).await?;
    Ok(Pushed { digest, warning })
}

/// Maximum size of a blob, which is held in memory during its upload.
const MAX_BLOB_BYTES: u64 = 4 << 30;

pub(super) fn read_blob(image: &SignedImage<'_>, blob: &Descriptor) -> Result<Vec<u8>, Failure> {
    let stored = image.layout.blob(blob.digest)?;
    let read = check_size(blob.size, MAX_BLOB_BYTES).and_then(|()| read_limited(stored, blob.size));
    Ok(read.map_err(|error| PullFailure::from_io(image.layout.path(), &error))?)
}

/// Uploads a blob in one request, unless the registry has it.
pub(super) async fn upload_bytes(
    registry: &Registry<'_>,
    digest: Digest,
    content: impl FnOnce() -> Result<Vec<u8>, Failure>,
) -> Result<(), Failure> {
    const BINARY: &str = "application/octet-stream";
    let digest = digest.to_string();
    if registry.session.send(Method::HEAD, &registry.url("blobs", &digest), &HeaderMap::new()).await?.status() == 200 {
        return Ok(());
    }
    let started = send(registry, Method::POST, &registry.url("blobs", "uploads/"), BINARY, Vec::new()).await?;
    let location = started.headers().get(LOCATION).and_then(|location| location.to_str().ok());
    let url = location.and_then(|location| started.url().join(location).ok());
    let mut url = url.ok_or_else(|| registry.session.invalid(started.url(), "names no location for the upload"))?;
    url.query_pairs_mut().append_pair("digest", &digest);
    send(registry, Method::PUT, &url, BINARY, content()?).await.map(drop)
}

/// Sends a request with a body, and fails unless the registry accepts it.
pub(super) async fn send(
    Registry { session, .. }: &Registry<'_>,
    method: Method,
    url: &Url,
    media_type: &'static str,
    body: Vec<u8>,
) -> Result<Response, Failure> {
    let headers = [(CONTENT_TYPE, HeaderValue::from_static(media_type)), (CONTENT_LENGTH, body.len().into())];
    let response = session.send_body(method, url, &headers.into_iter().collect(), &Bytes::from(body)).await?;
    if response.status().is_success() {
        return Ok(response);
    }
    let rejection = Rejection::read(session.transport, response, true).await;
    Err(rejection.unavailable(session.transport).unwrap_or_else(|| match rejection.status {
        401 | 403 => {
            let remedy = "run `docker login` for a user who may push, or pass --creds-file";
            let detail = format!("registry {} {}; {remedy}", session.transport.host, rejection.describe());
            Failure::new(PullErrorKind::Denied, format!("{}: {detail}", session.image))
        }
        _ => session.invalid(&rejection.url, &rejection.describe()),
    }))
}
