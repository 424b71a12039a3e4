//! Reads the CA and the client certificate of a destination.

use std::sync::Arc;
use std::{fmt, io};

use husk_util::tls;
use husk_util::tls::{Chain, Servers};
use tokio_rustls::rustls::client::VerifierBuilderError;
use tokio_rustls::rustls::pki_types::pem::PemObject as _;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio_rustls::rustls::sign::{CertifiedKey, SingleCertAndKey};
use tokio_rustls::rustls::{ClientConfig, Error, InconsistentKeys, RootCertStore, crypto};

use super::failure::path_error;
use super::{Failure, TlsCredentials};

const CA: &str = "ca.crt";
const CERTIFICATE: &str = "tls.crt";
const KEY: &str = "tls.key";

/// A volume with the keys of a `kubernetes.io/tls` Secret as its files.
pub trait TlsVolume: fmt::Debug + Send + Sync {
    /// Returns the volume's name in the pod.
    fn name(&self) -> &str;

    /// Returns the current text of a file. It may block.
    fn read(&self, file: &str) -> io::Result<String>;
}

/// The files of a volume at one time.
#[derive(Default, PartialEq)]
pub(super) struct Files {
    volume: Option<String>,
    ca: Option<String>,
    certificate: Option<String>,
    key: Option<String>,
}

impl Files {
    pub(super) fn read(credentials: &TlsCredentials) -> Result<Self, Failure> {
        let (TlsCredentials::Volume(volume) | TlsCredentials::NodeRoots(Some(volume))) = credentials else {
            return Ok(Self::default());
        };

        // An update between two files would pair the old certificate with the new key.
        let files = Self::read_once(&**volume)?;
        if files == Self::read_once(&**volume)? { Ok(files) } else { Self::read_once(&**volume) }
    }

    fn read_once(volume: &dyn TlsVolume) -> Result<Self, Failure> {
        let empty = Self { volume: Some(volume.name().to_owned()), ..Self::default() };
        let read = |file| match volume.read(file) {
            Ok(text) => Ok(Some(text)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(empty.invalid(file, &format!("cannot be read: {error}; provide a PEM file"))),
        };
        Ok(Self { ca: read(CA)?, certificate: read(CERTIFICATE)?, key: read(KEY)?, ..empty })
    }

    /// Returns the total size in bytes, which exceeds that of the parsed form.
    pub(super) fn size(&self) -> u64 {
        [&self.ca, &self.certificate, &self.key].into_iter().flatten().map(|text| text.len() as u64).sum()
    }

    /// Returns the settings for one connection. It trusts the roots of `node` if given, and otherwise the volume's CA.
    pub(super) fn config(&self, node: Option<&ClientConfig>) -> Result<ClientConfig, Failure> {
        let mut config = match node {
            Some(node) => node.clone(),
            None => client_config(self.roots()?).map_err(Failure::Node)?,
        };

        let needs_identity = node.is_some() && self.volume.is_some();
        if needs_identity || self.certificate.is_some() || self.key.is_some() {
            config.client_auth_cert_resolver = Arc::new(SingleCertAndKey::from(self.identity()?));
        }
        Ok(config)
    }

    fn roots(&self) -> Result<RootCertStore, Failure> {
        let missing = || self.invalid(CA, "is missing; add it, or set `ca: node` to trust the node's roots");
        let certificates = self.certificates(CA, self.ca.as_deref().ok_or_else(missing)?)?;

        let mut roots = RootCertStore::empty();
        match roots.add_parsable_certificates(certificates) {
            (0, _) => Err(self.invalid(CA, "has no valid certificate; replace it")),
            _ => Ok(roots),
        }
    }

    fn identity(&self) -> Result<CertifiedKey, Failure> {
        let missing = |file| self.invalid(file, "is missing; a client certificate needs tls.crt and tls.key");
        let chain = self.certificates(CERTIFICATE, self.certificate.as_deref().ok_or_else(|| missing(CERTIFICATE))?)?;

        // The parser's errors can quote the key, so they must not reach an event.
        let key = PrivateKeyDer::from_pem_slice(self.key.as_deref().ok_or_else(|| missing(KEY))?.as_bytes());
        let key = key.ok().and_then(|key| crypto::ring::sign::any_supported_type(&key).ok()).ok_or_else(|| {
            self.invalid(KEY, "has no usable key; use unencrypted PEM with RSA 2048 to 4096, P-256, P-384 or Ed25519")
        })?;

        // Other errors are ignored: rustls cannot parse version 1 certificates, which many servers accept.
        let identity = CertifiedKey::new(chain, key);
        if identity.keys_match() == Err(Error::InconsistentKeys(InconsistentKeys::KeyMismatch)) {
            return Err(self.invalid(KEY, "does not match the first certificate in tls.crt; replace both together"));
        }
        Ok(identity)
    }

    fn certificates(&self, file: &'static str, text: &str) -> Result<Vec<CertificateDer<'static>>, Failure> {
        let parsed = CertificateDer::pem_slice_iter(text.as_bytes()).collect::<Result<Vec<_>, _>>();
        let parsed = parsed.ok().filter(|all| !all.is_empty());
        parsed.ok_or_else(|| self.invalid(file, "is not a PEM certificate; convert or replace it"))
    }

    fn invalid(&self, file: &'static str, problem: &str) -> Failure {
        Failure::File { file, volume: self.volume.clone().unwrap_or_default(), problem: problem.to_owned() }
    }
}

/// Returns settings that trust `roots` and have no client certificate. The error is a message for an event.
pub(crate) fn client_config(roots: RootCertStore) -> Result<ClientConfig, String> {
    if roots.is_empty() {
        return Err(VerifierBuilderError::NoRootAnchors.to_string());
    }

    tls::client_config(Servers::verified(move |chain| verify(chain, &roots)), None).map_err(|error| error.to_string())
}

/// Verifies a chain. A server may also present a trusted root itself, as `openssl req -x509` creates it.
fn verify(chain: &Chain<'_>, roots: &RootCertStore) -> Result<(), Error> {
    // The handshake proves that the server has the root's key, with which it could issue itself any certificate.
    let is_root = || {
        webpki::anchor_from_trusted_cert(chain.end_entity)
            .is_ok_and(|anchor| anchor.name_constraints.is_none() && roots.roots.contains(&anchor.to_owned()))
    };

    // webpki checks the validity period before it returns this error, and the caller checks the name.
    match chain.verify(roots) {
        Err(Error::InvalidCertificate(cause))
            if matches!(path_error(&cause), Some(webpki::Error::CaUsedAsEndEntity)) && is_root() =>
        {
            Ok(())
        }
        result => result,
    }
}
