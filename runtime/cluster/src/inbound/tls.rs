//! The server side of TLS, for the kubelet API and the relay.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::SystemTime;

use husk_util::tls::crypto_provider;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::crypto::WebPkiSupportedAlgorithms;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivatePkcs8KeyDer, UnixTime};
use tokio_rustls::rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use tokio_rustls::rustls::server::{ClientHello, NoServerSessionStorage, ResolvesServerCert, WebPkiClientVerifier};
use tokio_rustls::rustls::sign::CertifiedKey;
use tokio_rustls::rustls::{self, CertificateError, DistinguishedName, RootCertStore, ServerConfig};

use crate::files::read_file;
use crate::kubeconfig::parse_authorities;
use crate::{CertificateInfo, Client, Identity};

/// Maximum number of characters of an unverified name in a message.
const MAX_NAME_LENGTH: usize = 128;

/// Returns an acceptor for one application protocol that requests a client certificate.
///
/// As in a kubelet, the handshake only proves that the client has the certificate's key. The caller must pass the chain
/// to [`verify_client`], and can then report a failure to the client in a response.
pub(crate) fn acceptor(certificate: Arc<ServingCertificate>, protocol: &[u8]) -> Result<TlsAcceptor, String> {
    let provider = crypto_provider();
    let verifier = Arc::new(KeyPossession(provider.signature_verification_algorithms));
    let builder = ServerConfig::builder_with_provider(Arc::new(provider)).with_safe_default_protocol_versions();
    let builder = builder.map_err(|error| error.to_string())?;
    let mut config = builder.with_client_cert_verifier(verifier).with_cert_resolver(certificate);
    config.alpn_protocols = vec![protocol.to_vec()];
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    Ok(Arc::new(config).into())
}

/// Checks that one of `authorities` has issued a client certificate that is valid at `now`, and returns its subject.
pub(crate) fn verify_client(
    chain: &[CertificateDer<'_>],
    authorities: Vec<CertificateDer<'static>>,
    now: SystemTime,
) -> Result<CertificateInfo, String> {
    let (leaf, intermediates) = chain.split_first().ok_or("the client presented no certificate")?;
    let info = CertificateInfo::parse(leaf).filter(|info| !info.common_name.is_empty());
    let info = info.ok_or("the client certificate has no common name")?;
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(authorities);
    let verifier = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), Arc::new(crypto_provider()));
    let now = UnixTime::since_unix_epoch(now.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default());
    match verifier.build().map_err(|error| error.to_string())?.verify_client_cert(leaf, intermediates, now) {
        Ok(_) => Ok(info),
        Err(error) => {
            let name: String = info.common_name.chars().take(MAX_NAME_LENGTH).collect();
            Err(format!("the client certificate of {name:?} is not accepted: {}", cause(&error)))
        }
    }
}

/// Describes a TLS error without the current time, so that a recurring failure keeps its message.
pub(crate) fn cause(error: &rustls::Error) -> String {
    match error {
        rustls::Error::InvalidCertificate(CertificateError::ExpiredContext { .. }) => "it has expired".into(),
        rustls::Error::InvalidCertificate(CertificateError::NotValidYetContext { .. }) => "it is not valid yet".into(),
        error if is_version_1(error) => {
            "it is an X.509 version 1 certificate; issue a version 3 certificate by adding \
            an extension, for example with `openssl x509 -req -extfile`"
                .into()
        }
        error => error.to_string(),
    }
}

/// Returns whether a certificate was rejected for its version. `openssl x509 -req` may issue version 1 unless
/// it is given an extension.
pub(crate) fn is_version_1(error: &rustls::Error) -> bool {
    // `rustls` has no variant for this error of `webpki`.
    matches!(error, rustls::Error::InvalidCertificate(CertificateError::Other(error))
        if error.to_string().contains("UnsupportedCertVersion"))
}

/// Returns the cause and the remedy if a handshake failed because of the client's certificate.
pub(crate) fn rejected_client(error: &io::Error) -> Option<String> {
    let error = error.get_ref()?.downcast_ref::<rustls::Error>()?;
    matches!(error, rustls::Error::InvalidCertificate(_))
        .then(|| format!("the client certificate is not accepted: {}", cause(error)))
}

/// Returns the authorities in `file` or, without a file, those of the node's kubeconfig.
pub(crate) fn authorities(file: Option<&Path>, client: &Client) -> Result<Vec<CertificateDer<'static>>, String> {
    match file {
        Some(file) => read_authorities(file),
        None => Ok(client.credentials().borrow().as_deref().map(own_authorities).unwrap_or_default()),
    }
}

/// Returns the CAs of a kubeconfig. k3s has another one for clients, which follows the node's certificate in its chain.
fn own_authorities(own: &crate::Credentials) -> Vec<CertificateDer<'static>> {
    let issuers =
        own.identity.iter().filter(|_| own.supervisor.is_some()).flat_map(|identity| identity.chain().iter().skip(1));
    own.authorities.iter().chain(issuers).cloned().collect()
}

/// Reads the authorities in a PEM file.
pub(crate) fn read_authorities(file: &Path) -> Result<Vec<CertificateDer<'static>>, String> {
    parse_authorities(&read(file)?).map_err(|_| format!("{}: expected X.509 certificates in PEM", file.display()))
}

fn read(file: &Path) -> Result<Vec<u8>, String> {
    read_file(file).map_err(|error| format!("{}: {error}", file.display()))
}

/// The certificate of a server, which can change while the server runs.
#[derive(Debug)]
pub(crate) struct ServingCertificate {
    /// The certificate file and the key file, which are read again for each handshake.
    files: Option<(PathBuf, PathBuf)>,
    current: Mutex<Arc<CertifiedKey>>,
}

impl ServingCertificate {
    /// Loads a certificate and its key from PEM files.
    pub(crate) fn from_files(certificate: &Path, key: &Path) -> Result<Arc<Self>, String> {
        let current = Mutex::new(load(certificate, key)?);
        Ok(Arc::new(Self { files: Some((certificate.into(), key.into())), current }))
    }

    /// Generates a certificate that is valid at any time.
    pub(crate) fn self_signed(name: &str) -> Result<Arc<Self>, String> {
        let pair = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).map_err(|error| error.to_string())?;
        let signed = rcgen::CertificateParams::new([name.to_owned()]).and_then(|params| params.self_signed(&pair));
        let chain = vec![signed.map_err(|error| error.to_string())?.der().clone()];

        let key = PrivatePkcs8KeyDer::from(pair.serialize_der());
        let certified = CertifiedKey::from_der(chain, key.into(), &crypto_provider());
        let current = Mutex::new(Arc::new(certified.map_err(|error| error.to_string())?));
        Ok(Arc::new(Self { files: None, current }))
    }

    /// Presents another certificate from now on.
    pub(crate) fn replace(&self, identity: &Identity) {
        *self.current.lock().unwrap_or_else(PoisonError::into_inner) = identity.certified_key();
    }
}

impl ResolvesServerCert for ServingCertificate {
    fn resolve(&self, _: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let loaded = self.files.as_ref().map(|(certificate, key)| load(certificate, key));
        let mut current = self.current.lock().unwrap_or_else(PoisonError::into_inner);
        // While the files are being replaced they may not match, and the previous certificate stays in use.
        if let Some(Ok(new)) = loaded {
            *current = new;
        }
        Some(current.clone())
    }
}

fn load(certificate: &Path, key: &Path) -> Result<Arc<CertifiedKey>, String> {
    let identity = Identity::from_pem(&read(certificate)?, &read(key)?);
    let identity = identity.map_err(|error| format!("{} and {}: {error}", certificate.display(), key.display()))?;
    Ok(identity.certified_key())
}

/// Accepts any client certificate whose key has signed the handshake, and clients without one.
#[derive(Debug)]
struct KeyPossession(WebPkiSupportedAlgorithms);

impl ClientCertVerifier for KeyPossession {
    fn client_auth_mandatory(&self) -> bool {
        false
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: UnixTime,
    ) -> Result<ClientCertVerified, rustls::Error> {
        Ok(ClientCertVerified::assertion())
    }

    husk_util::verify_handshake_signatures!(0);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn version_1_is_named() {
        let generated = rcgen::generate_simple_self_signed(["client".to_owned()]).expect("a certificate");
        let mut der = generated.cert.der().to_vec();
        let version = der.windows(5).position(|bytes| bytes == [0xa0, 3, 2, 1, 2]).expect("a version");
        der[version + 4] = 0;
        let error = verify_client(&[der.into()], vec![generated.cert.der().clone()], SystemTime::now());
        assert!(error.is_err_and(|message| message.contains("X.509 version 1")));
    }
}
