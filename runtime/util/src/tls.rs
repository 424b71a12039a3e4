//! The TLS set-up of all outgoing connections. A client supplies only its rule for accepting a certificate chain.

use std::fmt;
use std::sync::Arc;

use tokio_rustls::rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use tokio_rustls::rustls::client::{Resumption, verify_server_cert_signed_by_trust_anchor, verify_server_name};
use tokio_rustls::rustls::crypto::{self, CryptoProvider, WebPkiSupportedAlgorithms};
use tokio_rustls::rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use tokio_rustls::rustls::server::ParsedCertificate;
use tokio_rustls::rustls::sign::{CertifiedKey, SingleCertAndKey};
use tokio_rustls::rustls::{ClientConfig, DigitallySignedStruct, Error, RootCertStore, SignatureScheme};

use crate::certificate_time::verify_from;

/// Defines the methods of a rustls certificate verifier that verify the signature of a handshake.
///
/// `$algorithms` is the verifier's field of type `WebPkiSupportedAlgorithms`.
#[macro_export]
macro_rules! verify_handshake_signatures {
    ($algorithms:tt) => {
        $crate::verify_handshake_signatures!($algorithms, verify_tls12_signature);
        $crate::verify_handshake_signatures!($algorithms, verify_tls13_signature);

        fn supported_verify_schemes(&self) -> Vec<::tokio_rustls::rustls::SignatureScheme> {
            self.$algorithms.supported_schemes()
        }
    };
    ($algorithms:tt, $method:ident) => {
        fn $method(
            &self,
            message: &[u8],
            certificate: &::tokio_rustls::rustls::pki_types::CertificateDer<'_>,
            signature: &::tokio_rustls::rustls::DigitallySignedStruct,
        ) -> Result<::tokio_rustls::rustls::client::danger::HandshakeSignatureValid, ::tokio_rustls::rustls::Error> {
            ::tokio_rustls::rustls::crypto::$method(message, certificate, signature, &self.$algorithms)
        }
    };
}

type Rule = dyn Fn(&Chain<'_>) -> Result<(), Error> + Send + Sync;

/// The servers that a client accepts.
pub enum Servers {
    /// The server is not authenticated, and its certificate is not even parsed.
    Any,
    /// The chain must pass a rule, and the certificate must have the server's name.
    Verified(Box<Rule>),
}

impl Servers {
    /// Accepts the servers whose chain passes `rule`.
    pub fn verified(rule: impl Fn(&Chain<'_>) -> Result<(), Error> + Send + Sync + 'static) -> Self {
        Self::Verified(Box::new(rule))
    }
}

/// The certificates that a server has presented.
pub struct Chain<'a> {
    /// The server's own certificate.
    pub end_entity: &'a CertificateDer<'a>,
    /// The other certificates.
    pub intermediates: &'a [CertificateDer<'a>],
    /// The local time.
    pub now: UnixTime,
    algorithms: WebPkiSupportedAlgorithms,
}

impl Chain<'_> {
    /// Verifies the chain at the local time, which is only a lower bound while a board does not know the time.
    pub fn verify(&self, roots: &RootCertStore) -> Result<(), Error> {
        verify_from(self.now, |time| self.verify_at(roots, time))
    }

    /// Verifies that the chain leads to one of `roots` and is valid at `time`.
    pub fn verify_at(&self, roots: &RootCertStore, time: UnixTime) -> Result<(), Error> {
        let certificate = ParsedCertificate::try_from(self.end_entity)?;
        verify_server_cert_signed_by_trust_anchor(&certificate, roots, self.intermediates, time, self.algorithms.all)
    }
}

/// Returns the algorithms of all TLS connections, incoming ones too.
#[expect(deprecated, reason = "ring has no post-quantum key exchange, but it is small enough for a board's memory")]
pub fn crypto_provider() -> CryptoProvider {
    crypto::ring::default_provider()
}

/// Returns the configuration of a client that presents `identity`, if there is one.
pub fn client_config(servers: Servers, identity: Option<Arc<CertifiedKey>>) -> Result<ClientConfig, Error> {
    let provider = Arc::new(crypto_provider());
    let verifier = Arc::new(Verifier { servers, algorithms: provider.signature_verification_algorithms });
    let builder = ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions()?;

    let mut config = builder.dangerous().with_custom_certificate_verifier(verifier).with_no_client_auth();
    if let Some(identity) = identity {
        config.client_auth_cert_resolver = Arc::new(SingleCertAndKey::from(identity));
    }

    // Pods must not share sessions, and a resumed session would keep a replaced certificate.
    config.resumption = Resumption::disabled();
    Ok(config)
}

struct Verifier {
    servers: Servers,
    algorithms: WebPkiSupportedAlgorithms,
}

impl fmt::Debug for Verifier {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Verifier").finish_non_exhaustive()
    }
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        if let Servers::Verified(rule) = &self.servers {
            rule(&Chain { end_entity, intermediates, now, algorithms: self.algorithms })?;
            verify_server_name(&ParsedCertificate::try_from(end_entity)?, server_name)?;
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        match self.servers {
            Servers::Any => Ok(HandshakeSignatureValid::assertion()),
            Servers::Verified(_) => crypto::verify_tls12_signature(message, certificate, signature, &self.algorithms),
        }
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        match self.servers {
            Servers::Any => Ok(HandshakeSignatureValid::assertion()),
            Servers::Verified(_) => crypto::verify_tls13_signature(message, certificate, signature, &self.algorithms),
        }
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
