//! TLS towards the API server, for a node whose clock may be far behind.

use std::sync::Arc;
use std::time::SystemTime;

use tokio_rustls::rustls::client::danger::{ServerCertVerified, ServerCertVerifier};
use tokio_rustls::rustls::client::{Resumption, verify_server_cert_signed_by_trust_anchor, verify_server_name};
use tokio_rustls::rustls::crypto::{self, WebPkiSupportedAlgorithms};
use tokio_rustls::rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use tokio_rustls::rustls::server::ParsedCertificate;
use tokio_rustls::rustls::sign::SingleCertAndKey;
use tokio_rustls::rustls::{self, CertificateError, ClientConfig, RootCertStore};

use crate::{CertificateInfo, Credentials, Error};

impl Credentials {
    /// Returns a configuration for HTTP/2 that presents the client certificate and trusts the cluster's CAs.
    ///
    /// A device without a real-time clock boots in the past. The server's certificate is therefore checked at the
    /// latest of the local time, the start of the node's certificate, and the start of the server's own chain. An
    /// expired certificate is rejected whenever one of these proves that it has expired.
    pub fn tls_config(&self) -> Result<ClientConfig, Error> {
        let provider = Arc::new(crypto::ring::default_provider());
        let verifier = Verifier {
            roots: if self.unverified { None } else { Some(self.roots()?) },
            earliest: self.identity.as_ref().map_or(SystemTime::UNIX_EPOCH, |identity| identity.info().not_before),
            algorithms: provider.signature_verification_algorithms,
        };
        let builder = ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
        let builder = builder.map_err(|error| Error::Invalid(error.to_string()))?;
        let builder = builder.dangerous().with_custom_certificate_verifier(Arc::new(verifier));
        let mut config = match &self.identity {
            Some(identity) => {
                builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(identity.certified_key())))
            }
            None => builder.with_no_client_auth(),
        };
        config.alpn_protocols = vec![b"h2".to_vec()];
        config.resumption = Resumption::disabled();
        Ok(config)
    }
}

/// Returns whether a handshake failed because another CA has signed the server's certificate.
pub(super) fn is_untrusted(error: &rustls::Error) -> bool {
    use CertificateError::{BadSignature, UnknownIssuer, UnsupportedSignatureAlgorithmForPublicKeyContext};
    matches!(
        error,
        rustls::Error::InvalidCertificate(
            UnknownIssuer | BadSignature | UnsupportedSignatureAlgorithmForPublicKeyContext { .. }
        )
    )
}

/// Describes a failed handshake, with the remedy if there is one.
pub(super) fn describe(error: &rustls::Error) -> String {
    use CertificateError::{Expired, ExpiredContext, NotValidForName, NotValidForNameContext};
    match error {
        _ if is_untrusted(error) => "its certificate is not signed by the cluster's CA; if the cluster was rebuilt, \
            run `husk join` again or replace the bootstrap kubeconfig"
            .into(),
        // The library's message contains the current time, so it would be logged again at every attempt.
        rustls::Error::InvalidCertificate(Expired | ExpiredContext { .. }) => {
            "its certificate has expired; check this node's clock, or renew the certificate".into()
        }
        rustls::Error::InvalidCertificate(NotValidForName | NotValidForNameContext { .. }) => {
            format!("{error}; use one of these names, or set tls-server-name in the kubeconfig")
        }
        rustls::Error::InvalidMessage(_) => "it does not use TLS; check the port".into(),
        _ => error.to_string(),
    }
}

#[derive(Debug)]
struct Verifier {
    /// The trusted CAs, or `None` to accept any certificate.
    roots: Option<RootCertStore>,
    /// A time that is known to have passed.
    earliest: SystemTime,
    algorithms: WebPkiSupportedAlgorithms,
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let Some(roots) = &self.roots else { return Ok(ServerCertVerified::assertion()) };
        let starts = intermediates.iter().chain([end_entity]).filter_map(|der| CertificateInfo::parse(der));
        let passed = starts.map(|info| info.not_before).fold(self.earliest, SystemTime::max);
        let passed = UnixTime::since_unix_epoch(passed.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default());
        let certificate = ParsedCertificate::try_from(end_entity)?;
        let (time, algorithms) = (now.max(passed), self.algorithms.all);
        verify_server_cert_signed_by_trust_anchor(&certificate, roots, intermediates, time, algorithms)?;
        verify_server_name(&certificate, server_name)?;
        Ok(ServerCertVerified::assertion())
    }

    husk_util::verify_handshake_signatures!(algorithms);
}
