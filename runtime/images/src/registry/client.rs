//! A registry client based on `oci-client`, for one image and one login.

use std::error::Error;
use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::time::Duration;

use bytes::Bytes;
use futures_util::Stream;
use oci_client::client::{BlobResponse, Certificate, CertificateEncoding, ClientConfig, ClientProtocol, SizedStream};
use oci_client::errors::{OciDistributionError, OciEnvelope, OciErrorCode};
use oci_client::secrets::RegistryAuth;
use oci_client::{Client, RegistryOperation};
use tokio_rustls::rustls::crypto::ring;

use super::failure::{PullErrorKind, PullFailure};
use super::keyring::Login;
use super::pull::Pull;
use crate::layout::MAX_DOCUMENT;
use crate::{Digest, Reference, oci};

/// Accepted manifest media types.
const MANIFESTS: [&str; 4] = [oci::MANIFEST, oci::INDEX, oci::DOCKER_MANIFEST, oci::DOCKER_LIST];
/// Maximum number of characters of a registry's message that are shown to the user.
const MAX_MESSAGE_CHARS: usize = 200;

/// A connection to the registry of one image.
pub(super) struct Registry<'a> {
    client: Client,
    image: &'a Reference,
    login: Option<&'a Login>,
    pull: &'a Pull,
}

/// The streaming body of a blob download.
pub(super) struct BlobStream {
    stream: SizedStream,
    /// Whether the stream starts at the requested offset. Otherwise it is the whole blob.
    pub(super) is_resumed: bool,
    /// Maximum time without received data.
    idle: Duration,
    host: String,
}

impl<'a> Registry<'a> {
    pub(super) fn new(pull: &'a Pull, image: &'a Reference, login: Option<&'a Login>) -> Result<Self, PullFailure> {
        // The provider is process-wide. An error only means that it is already installed.
        let _ = ring::default_provider().install_default();
        let host = image.registry();
        let certificates = pull
            .ca
            .iter()
            .map(|pem| Certificate { encoding: CertificateEncoding::Pem, data: pem.clone().into_bytes() });
        let config = ClientConfig {
            protocol: if pull.insecure { ClientProtocol::Http } else { ClientProtocol::Https },
            // Plain HTTP needs no root certificates, and the system may have none.
            accept_invalid_certificates: pull.insecure,
            tls_certs_only: certificates.collect(),
            connect_timeout: Some(pull.answer),
            user_agent: concat!("husk/", env!("CARGO_PKG_VERSION")),
            ..ClientConfig::default()
        };
        let client = Client::try_from(config).map_err(|error| {
            let detail = root_cause(&error);
            let remedy = match detail.contains("No CA certificates") {
                true => ": install the system CA certificates, or set the registry's in husk.registries[].caFile",
                false => "",
            };
            PullFailure::new(PullErrorKind::Node, format!("cannot set up TLS for registry {host}: {detail}{remedy}"))
        })?;
        Ok(Self { client, image, login, pull })
    }

    /// Authenticates, if the registry requires it.
    pub(super) async fn authenticate(&self) -> Result<(), PullFailure> {
        let (reference, auth) = (self.reference(None), self.auth());
        let signing_in = self.client.auth(&reference, &auth, RegistryOperation::Pull);
        self.with_timeout(signing_in).await.map(drop)
    }

    /// Fetches the raw manifest of the image, or the manifest with the given digest.
    pub(super) async fn manifest(&self, digest: Option<Digest>) -> Result<(Digest, Vec<u8>), PullFailure> {
        let (reference, auth) = (self.reference(digest), self.auth());
        let (bytes, _) = self.with_timeout(self.client.pull_manifest_raw(&reference, &auth, &MANIFESTS)).await?;
        if bytes.len() as u64 > MAX_DOCUMENT {
            return Err(self.refused(format!("manifest is bigger than this node's limit of {MAX_DOCUMENT} bytes")));
        }
        let found = Digest::of(&bytes);
        match digest.or(self.image.digest()) {
            Some(expected) if expected != found => {
                Err(self.refused(format!("manifest {expected} has the digest {found}: it was modified in transit")))
            }
            _ => Ok((found, bytes.to_vec())),
        }
    }

    /// Starts a blob download at offset `from`, if the registry supports range requests.
    pub(super) async fn blob(&self, blob: Digest, from: u64) -> Result<BlobStream, PullFailure> {
        let (reference, name) = (self.reference(None), blob.to_string());
        let send = |from| self.client.pull_blob_stream_partial(&reference, name.as_str(), from, None);
        let request = async {
            match send(from).await {
                // The offset is beyond the end of the blob, so either the registry's blob or the partial file is wrong.
                // Start over.
                Err(OciDistributionError::ServerError { code: 416, .. }) if from > 0 => Ok((send(0).await?, false)),
                answer => Ok((answer?, true)),
            }
        };
        let (stream, is_resumed) = match self.with_timeout(request).await {
            Ok((BlobResponse::Full(stream), _)) => (stream, false),
            Ok((BlobResponse::Partial(stream), is_resumed)) => (stream, is_resumed),
            Err(error) if error.why == PullErrorKind::Unknown => {
                let host = self.image.registry();
                return Err(self.refused(format!("registry {host} has no blob {blob}, which the image needs")));
            }
            Err(error) => return Err(error),
        };
        Ok(BlobStream { stream, is_resumed, idle: self.pull.idle, host: self.image.registry().to_owned() })
    }

    /// Returns the time without received data after which a pull is aborted.
    pub(super) fn idle(&self) -> Duration {
        self.pull.idle
    }

    /// Returns a failure for invalid content from the registry.
    pub(super) fn refused(&self, detail: impl fmt::Display) -> PullFailure {
        PullFailure::new(PullErrorKind::Refused, format!("{}: {detail}", self.image))
    }

    fn reference(&self, digest: Option<Digest>) -> oci_client::Reference {
        let (registry, path) = (self.image.registry().to_owned(), self.image.path().to_owned());
        match digest.or(self.image.digest()) {
            Some(digest) => oci_client::Reference::with_digest(registry, path, digest.to_string()),
            None => oci_client::Reference::with_tag(registry, path, self.image.tag().to_owned()),
        }
    }

    fn auth(&self) -> RegistryAuth {
        match self.login {
            Some(login) => RegistryAuth::Basic(login.username.clone(), login.password.clone()),
            None => RegistryAuth::Anonymous,
        }
    }

    async fn with_timeout<T>(
        &self,
        request: impl Future<Output = Result<T, OciDistributionError>>,
    ) -> Result<T, PullFailure> {
        match tokio::time::timeout(self.pull.answer, request).await {
            Ok(answer) => answer.map_err(|error| self.failure(&error)),
            Err(_) => {
                Err(unreachable_error(self.image.registry(), &format!("no response within {:?}", self.pull.answer)))
            }
        }
    }

    fn failure(&self, error: &OciDistributionError) -> PullFailure {
        let host = self.image.registry();
        match error {
            OciDistributionError::RegistryError { envelope, .. } => self.map_error_response(envelope),
            OciDistributionError::UnauthorizedError { .. } => self.denied(None),
            OciDistributionError::AuthenticationFailure(text) => self.denied(Some(text)),
            OciDistributionError::ServerError { code, message, .. } => match code {
                401 | 403 => self.denied(Some(message)),
                404 => self.unknown(),
                429 | 500.. => unreachable_error(host, &format!("it responded with status {code}")),
                _ => self.refused(format!("registry {host} responded with status {code}: {}", truncate(message))),
            },
            OciDistributionError::RequestError(_) => unreachable_error(host, &with_remedy(&root_cause(error))),
            OciDistributionError::DigestError(error) => {
                self.refused(format!("manifest was modified in transit: {error}"))
            }
            other => {
                self.refused(format!("registry {host} sent an invalid response: {}", truncate(&root_cause(other))))
            }
        }
    }

    /// Converts an OCI error response into a failure.
    fn map_error_response(&self, envelope: &OciEnvelope) -> PullFailure {
        let host = self.image.registry();
        let Some(error) = envelope.errors.first() else {
            return self.refused(format!("registry {host} returned an error without details"));
        };
        match &error.code {
            OciErrorCode::Unauthorized | OciErrorCode::Denied => self.denied(Some(&error.message)),
            OciErrorCode::ManifestUnknown
            | OciErrorCode::NameUnknown
            | OciErrorCode::NameInvalid
            | OciErrorCode::BlobUnknown
            | OciErrorCode::ManifestBlobUnknown
            | OciErrorCode::NotFound => self.unknown(),
            OciErrorCode::Toomanyrequests => {
                unreachable_error(host, &format!("too many requests: {}", truncate(&error.message)))
            }
            code => self.refused(format!("registry {host} returned {code:?}: {}", truncate(&error.message))),
        }
    }

    fn unknown(&self) -> PullFailure {
        PullFailure::new(PullErrorKind::Unknown, format!("registry {} has no {}", self.image.registry(), self.image))
    }

    fn denied(&self, text: Option<&str>) -> PullFailure {
        let (host, image) = (self.image.registry(), self.image);
        let text =
            text.map(truncate).filter(|text| !text.is_empty()).map(|text| format!(" ({text})")).unwrap_or_default();
        let message = match self.login {
            Some(login) => {
                format!("registry {host} denies {image} to user `{}` from {}{text}", login.username, login.from)
            }
            None => format!(
                "registry {host} denies anonymous access to {image}{text}: it does not exist or needs credentials: name a \
                 Secret of type kubernetes.io/dockerconfigjson in imagePullSecrets, or a file in husk.registryCredentials of \
                 the agent (--creds-file of `husk image pull`)"
            ),
        };
        PullFailure::new(PullErrorKind::Denied, message)
    }
}

impl BlobStream {
    /// Returns the next chunk, or `None` at the end of the blob.
    pub(super) async fn next(&mut self) -> Result<Option<Bytes>, PullFailure> {
        let stream = &mut self.stream.stream;
        let next = std::future::poll_fn(|context| Pin::new(&mut *stream).poll_next(context));
        match tokio::time::timeout(self.idle, next).await {
            Ok(next) => next.transpose().map_err(|error| {
                unreachable_error(&self.host, &format!("download interrupted: {}", root_cause(&error)))
            }),
            Err(_) => Err(unreachable_error(&self.host, &format!("download interrupted: no data for {:?}", self.idle))),
        }
    }
}

fn unreachable_error(host: &str, detail: &str) -> PullFailure {
    PullFailure::new(PullErrorKind::Away, format!("registry {host} can't be reached: {detail}"))
}

/// Returns the message of the innermost error. The outer errors add no detail.
fn root_cause(error: &(dyn Error + 'static)) -> String {
    let mut cause = error;
    while let Some(deeper) = cause.source() {
        cause = deeper;
    }
    cause.to_string()
}

/// Appends a remedy to the messages of common misconfigurations.
fn with_remedy(detail: &str) -> String {
    let remedy = match detail {
        _ if detail.contains("InvalidContentType") => {
            "it does not use TLS: if that is intended, list it in husk.registries with `insecure: true` (--insecure)"
        }
        _ if detail.contains("UnknownIssuer") => {
            "its certificate is not signed by a trusted CA: set the CA in husk.registries[].caFile (--ca-file)"
        }
        _ if detail.contains("invalid peer certificate: Expired") || detail.contains("NotValidYet") => {
            "check the system clock"
        }
        _ => return detail.to_owned(),
    };
    format!("{detail}; {remedy}")
}

/// Truncates untrusted text to a single line of limited length.
fn truncate(text: &str) -> String {
    let line: String = text.chars().take(MAX_MESSAGE_CHARS).map(|c| if c.is_control() { ' ' } else { c }).collect();
    line.trim().to_owned()
}
