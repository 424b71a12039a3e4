//! Verification of the certificates of a registry, its token server and the hosts that it redirects to.

use std::sync::{Arc, LazyLock};

use husk_engine::certificate_time;
use tokio_rustls::rustls::client::danger::{ServerCertVerified, ServerCertVerifier};
use tokio_rustls::rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use tokio_rustls::rustls::crypto::{WebPkiSupportedAlgorithms, ring};
use tokio_rustls::rustls::pki_types::pem::PemObject as _;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use tokio_rustls::rustls::server::ParsedCertificate;
use tokio_rustls::rustls::{AlertDescription, CertificateError, ClientConfig, Error, RootCertStore};

/// The CA certificates of the system. They are loaded on first use, and there may be none.
static SYSTEM_CERTIFICATES: LazyLock<Vec<CertificateDer<'static>>> =
    LazyLock::new(|| rustls_native_certs::load_native_certs().certs);

/// The certificates that a connection accepts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Trust {
    /// Those of the registry's `caFile`, and those that they have signed.
    CaFile,
    /// As `CaFile`, and also those of the system.
    CaFileAndSystem,
    /// Any certificate. This is for hosts that were named over plain HTTP, where the name itself can be forged.
    Any,
}

#[derive(Debug)]
struct Verifier {
    trust: Trust,
    ca_file: Vec<CertificateDer<'static>>,
    algorithms: WebPkiSupportedAlgorithms,
}

/// Returns a client configuration. `ca_file` is the content of the registry's `caFile`.
/// `identity` has a client certificate and its key, in PEM.
pub(super) fn client_config(
    trust: Trust,
    ca_file: Option<&str>,
    identity: Option<&str>,
) -> Result<ClientConfig, String> {
    let ca_file = CertificateDer::pem_slice_iter(ca_file.unwrap_or_default().as_bytes()).collect::<Result<_, _>>();
    let ca_file = ca_file.map_err(|_| "caFile is not valid PEM")?;
    let provider = Arc::new(ring::default_provider());
    let verifier = Verifier { trust, ca_file, algorithms: provider.signature_verification_algorithms };
    let builder = ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
    let builder = builder.map_err(|error| error.to_string())?;
    let builder = builder.dangerous().with_custom_certificate_verifier(Arc::new(verifier));

    let Some(identity) = identity.map(str::as_bytes) else { return Ok(builder.with_no_client_auth()) };
    let chain = CertificateDer::pem_slice_iter(identity).filter_map(Result::ok).collect();
    let config =
        PrivateKeyDer::from_pem_slice(identity).ok().and_then(|key| builder.with_client_auth_cert(chain, key).ok());
    config
        .ok_or_else(|| "its file in husk.registryClientCertificates needs a certificate and its unencrypted key".into())
}

/// Returns the text of a failed handshake. That of rustls for an unknown algorithm is a list of bytes.
pub(super) fn describe(error: &Error) -> String {
    use CertificateError::{UnsupportedSignatureAlgorithmContext, UnsupportedSignatureAlgorithmForPublicKeyContext};
    match error {
        Error::InvalidCertificate(
            UnsupportedSignatureAlgorithmContext { .. } | UnsupportedSignatureAlgorithmForPublicKeyContext { .. },
        ) => {
            "a certificate is signed with an unsupported algorithm, such as P-521 or SHA-1; issue it with RSA, P-256, \
              P-384 or Ed25519"
                .into()
        }
        _ => error.to_string(),
    }
}

/// Returns the remedy for a failed handshake, if there is one.
pub(super) fn remedy(error: &Error, trust: Trust) -> Option<&'static str> {
    use CertificateError::{
        BadSignature, Expired, ExpiredContext, NotValidYet, NotValidYetContext, Other, UnknownIssuer,
    };
    Some(match error {
        Error::InvalidMessage(_) => {
            "it does not use TLS: if that is intended, list it in husk.registries with `insecure: true` (--insecure)"
        }
        Error::InvalidCertificate(Expired | ExpiredContext { .. } | NotValidYet | NotValidYetContext { .. }) => {
            "check the system clock"
        }
        Error::InvalidCertificate(UnknownIssuer | BadSignature | Other(_)) => match trust {
            Trust::CaFile => "its certificate is neither in the registry's caFile nor signed by a CA in it: add its CA",
            _ if SYSTEM_CERTIFICATES.is_empty() => {
                "this system has no CA certificates: install them, or set the CA in husk.registries[].caFile (--ca-file)"
            }
            _ => "its certificate is not signed by a trusted CA: add the CA to husk.registries[].caFile (--ca-file)",
        },
        Error::AlertReceived(AlertDescription::CertificateRequired | AlertDescription::BadCertificate) => {
            "it needs a client certificate: name one in husk.registryClientCertificates"
        }
        _ => return None,
    })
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
        let system: &[CertificateDer<'_>] = match self.trust {
            Trust::Any => return Ok(ServerCertVerified::assertion()),
            Trust::CaFile => &[],
            Trust::CaFileAndSystem => &SYSTEM_CERTIFICATES,
        };
        let trusted = || self.ca_file.iter().chain(system);
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(trusted().cloned());
        let certificate = ParsedCertificate::try_from(end_entity)?;
        let algorithms = self.algorithms.all;
        let verify =
            |time| verify_server_cert_signed_by_trust_anchor(&certificate, &roots, intermediates, time, algorithms);
        match certificate_time::verify_from(now, verify) {
            // A certificate that is itself trusted needs no issuer, and may be a CA, as `openssl req -x509` makes it.
            // Its validity period has been checked by the time these errors occur.
            Err(Error::InvalidCertificate(CertificateError::UnknownIssuer | CertificateError::Other(_)))
                if trusted().any(|trusted| trusted.as_ref() == end_entity.as_ref()) => {}
            verified => verified?,
        }
        verify_server_name(&certificate, server_name)?;
        Ok(ServerCertVerified::assertion())
    }

    husk_util::verify_handshake_signatures!(algorithms);
}
