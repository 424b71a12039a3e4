//! Turns the failures of TLS connections into events.

use std::io;
use std::sync::Arc;

use rustix::io::Errno;
use tokio_rustls::rustls::{AlertDescription as Alert, CertificateError, Error};

use super::TlsDestination;
use crate::host::net::Network;

/// The reason of the events.
pub(super) const REASON: &str = "TLSFailed";

/// The cause of a failed connection, with its remedy.
#[derive(Debug, thiserror::Error)]
pub(super) enum Failure {
    #[error("{file} in volume {volume} {problem}")]
    File { file: &'static str, volume: String, problem: String },
    #[error("{0}")]
    Node(String),
    #[error("the memory limit is reached; raise it, or open fewer connections")]
    Memory,
    #[error("the server's certificate is not accepted: {0}")]
    ServerCertificate(String),
    // TLS 1.2 has no other alert for a missing client certificate.
    #[error(
        "the server sent the alert {0:?}, so it shares no algorithm with the node or requires a client certificate; \
         it must offer ECDHE with AES-GCM or ChaCha20 (not CBC), and have an RSA, P-256, P-384 or Ed25519 key (not P-521)"
    )]
    Negotiation(Alert),
    #[error("the server supports none of the offered protocols; correct `alpn` in husk.dev/tls")]
    Alpn,
    #[error("the server rejected the client with the alert {0:?}; check tls.crt and the server's log")]
    Rejected(Alert),
    #[error("{0}; check that the port serves TLS 1.2 or 1.3")]
    Protocol(Error),
    #[error(
        "the connection ended before the server sent any data ({0}); check that the port serves TLS, and whether \
         the server needs `alpn` or another client certificate"
    )]
    Closed(io::ErrorKind),
    #[error("the handshake timed out; check the link, and that the port serves TLS")]
    Timeout,
}

impl From<&io::Error> for Failure {
    fn from(error: &io::Error) -> Self {
        match error.get_ref().and_then(|inner| inner.downcast_ref()) {
            Some(Error::InvalidCertificate(cause)) => Self::ServerCertificate(explain(cause)),
            Some(Error::AlertReceived(alert @ (Alert::HandshakeFailure | Alert::InsufficientSecurity))) => {
                Self::Negotiation(*alert)
            }
            Some(Error::AlertReceived(Alert::NoApplicationProtocol)) => Self::Alpn,
            Some(Error::AlertReceived(
                alert @ (Alert::AccessDenied
                | Alert::BadCertificate
                | Alert::CertificateExpired
                | Alert::CertificateRequired
                | Alert::CertificateRevoked
                | Alert::CertificateUnknown
                | Alert::DecryptError
                | Alert::UnknownCA
                | Alert::UnsupportedCertificate),
            )) => Self::Rejected(*alert),
            Some(other) => Self::Protocol(other.clone()),
            None => Self::Closed(error.kind()),
        }
    }
}

/// Returns webpki's error, if rustls has no variant for it.
pub(super) fn path_error(cause: &CertificateError) -> Option<&webpki::Error> {
    match cause {
        CertificateError::Other(other) => other.0.downcast_ref(),
        _ => None,
    }
}

/// Returns the reason why a server's certificate was rejected, with its remedy.
fn explain(cause: &CertificateError) -> String {
    use CertificateError as Cause;

    let remedy = match (cause, path_error(cause)) {
        (_, Some(webpki::Error::CaUsedAsEndEntity)) => {
            return "it is a CA certificate; add exactly that certificate to ca.crt, or reissue it with CA:FALSE"
                .into();
        }
        (_, Some(webpki::Error::UnsupportedCertVersion)) => {
            return "it is not X.509 version 3; reissue it with a subjectAltName extension".into();
        }
        (Cause::NotValidForName | Cause::NotValidForNameContext { .. }, _) => {
            "the host must be in its subjectAltName, because the common name is ignored"
        }
        (Cause::Expired | Cause::ExpiredContext { .. } | Cause::NotValidYet | Cause::NotValidYetContext { .. }, _) => {
            "check the node's clock, or renew the certificate"
        }
        (Cause::UnknownIssuer | Cause::BadSignature, _) => {
            "check the CA, and that the server sends its intermediate certificates"
        }
        (
            Cause::UnsupportedSignatureAlgorithmContext { .. }
            | Cause::UnsupportedSignatureAlgorithmForPublicKeyContext { .. },
            _,
        ) => {
            return "its chain has an unsupported algorithm; reissue it without SHA-1 and P-521".into();
        }
        _ => "reissue it as a certificate for a TLS server",
    };
    format!("{cause}; {remedy}")
}

/// Reports the failures of one connection.
#[derive(Debug)]
pub(crate) struct Reporter {
    network: Arc<dyn Network>,
    destination: Arc<TlsDestination>,
    /// Whether an abrupt end suggests a rejected client. Some servers send no alert.
    awaits_response: bool,
}

impl Reporter {
    pub(super) fn new(network: Arc<dyn Network>, destination: Arc<TlsDestination>) -> Self {
        Self { network, destination, awaits_response: true }
    }

    /// Emits an event, and returns the error for the guest.
    pub(super) fn report(&self, failure: &Failure) -> Errno {
        let TlsDestination { host, port, .. } = &*self.destination;
        self.network.warn(REASON, format_args!("TLS to port {port} of {} failed: {failure}", host.to_str()));

        if matches!(failure, Failure::Memory) { Errno::NOMEM } else { Errno::CONNABORTED }
    }

    /// Stops reporting an abrupt end, because the server has sent data or the guest has closed the connection.
    pub(crate) fn allow_close(&mut self) {
        self.awaits_response = false;
    }

    /// Reports the error of a read after the handshake, unless it is an ordinary loss of the connection.
    pub(crate) fn report_read(&mut self, error: &io::Error) {
        let failure = Failure::from(error);
        if std::mem::take(&mut self.awaits_response) || !matches!(failure, Failure::Closed(_)) {
            self.report(&failure);
        }
    }
}
