//! TLS towards the API server, for a node whose clock may be far behind.

use std::time::SystemTime;

use husk_util::tls::{Chain, Servers, client_config};
use tokio_rustls::rustls::pki_types::UnixTime;
use tokio_rustls::rustls::{self, CertificateError, ClientConfig};

use crate::{CertificateInfo, Credentials, Error, Identity};

impl Credentials {
    /// Returns a configuration for HTTP/2 that presents the client certificate and trusts the cluster's CAs.
    ///
    /// A device without a real-time clock boots in the past. The server's certificate is therefore checked at the
    /// latest of the local time, the start of the node's certificate, and the start of the server's own chain. An
    /// expired certificate is rejected whenever one of these proves that it has expired.
    pub fn tls_config(&self) -> Result<ClientConfig, Error> {
        let identity = self.identity.as_ref();
        let servers = if self.unverified {
            Servers::Any
        } else {
            let roots = self.roots()?;
            let earliest = identity.map_or(SystemTime::UNIX_EPOCH, |identity| identity.info().not_before);
            Servers::verified(move |chain| chain.verify_at(&roots, latest_known_time(chain, earliest)))
        };

        let config = client_config(servers, identity.map(Identity::certified_key));
        let mut config = config.map_err(|error| Error::Invalid(error.to_string()))?;
        config.alpn_protocols = vec![b"h2".to_vec()];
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

/// Returns the latest of `earliest`, the local time and the starts of the certificates in a chain.
fn latest_known_time(chain: &Chain<'_>, earliest: SystemTime) -> UnixTime {
    let starts = chain.intermediates.iter().chain([chain.end_entity]).filter_map(|der| CertificateInfo::parse(der));
    let passed = starts.map(|info| info.not_before).fold(earliest, SystemTime::max);
    chain.now.max(UnixTime::since_unix_epoch(passed.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default()))
}
