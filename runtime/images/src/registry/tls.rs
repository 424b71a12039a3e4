//! Verification of the certificates of a registry, its token server and the hosts that it redirects to.

use std::sync::{Arc, LazyLock};

use husk_util::tls;
use husk_util::tls::{Chain, Servers, crypto_provider};
use tokio_rustls::rustls::client::Resumption;
use tokio_rustls::rustls::pki_types::pem::PemObject as _;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio_rustls::rustls::sign::CertifiedKey;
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

/// Returns a client configuration. `ca_file` is the content of the registry's `caFile`.
/// `identity` has a client certificate and its key, in PEM.
pub(super) fn client_config(
    trust: Trust,
    ca_file: Option<&str>,
    identity: Option<&str>,
) -> Result<ClientConfig, String> {
    let ca_file = CertificateDer::pem_slice_iter(ca_file.unwrap_or_default().as_bytes()).collect::<Result<Vec<_>, _>>();
    let ca_file = ca_file.map_err(|_| "caFile is not valid PEM")?;
    let servers = match trust {
        Trust::CaFile => Servers::verified(move |chain| verify(chain, &ca_file, &[])),
        Trust::CaFileAndSystem => Servers::verified(move |chain| verify(chain, &ca_file, &SYSTEM_CERTIFICATES)),
        Trust::Any => Servers::Any,
    };

    let unusable = "its file in husk.registryClientCertificates needs a certificate and its unencrypted key";
    let identity = identity.map(|pem| parse_identity(pem.as_bytes()).ok_or(unusable)).transpose()?;

    let mut config = tls::client_config(servers, identity).map_err(|error| error.to_string())?;
    // This configuration never changes its certificate, and reconnects often on a poor link.
    config.resumption = Resumption::default();
    Ok(config)
}

fn parse_identity(pem: &[u8]) -> Option<Arc<CertifiedKey>> {
    let chain = CertificateDer::pem_slice_iter(pem).filter_map(Result::ok).collect();
    let key = PrivateKeyDer::from_pem_slice(pem).ok()?;
    CertifiedKey::from_der(chain, key, &crypto_provider()).ok().map(Arc::new)
}

fn verify(
    chain: &Chain<'_>,
    ca_file: &[CertificateDer<'static>],
    system: &[CertificateDer<'static>],
) -> Result<(), Error> {
    let trusted = || ca_file.iter().chain(system);
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(trusted().cloned());

    match chain.verify(&roots) {
        // A certificate that is itself trusted needs no issuer, and may be a CA, as `openssl req -x509` makes it.
        // Its validity period has been checked by the time these errors occur.
        Err(Error::InvalidCertificate(CertificateError::UnknownIssuer | CertificateError::Other(_)))
            if trusted().any(|trusted| trusted.as_ref() == chain.end_entity.as_ref()) =>
        {
            Ok(())
        }
        verified => verified,
    }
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
