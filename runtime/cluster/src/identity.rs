//! A certificate with its private key.

mod x509;

use std::fmt;
use std::sync::Arc;
use std::time::SystemTime;

use husk_util::hex;
use husk_util::pem::{encode as pem, normalize};
use tokio_rustls::rustls::crypto::ring::sign::any_supported_type;
use tokio_rustls::rustls::pki_types::pem::PemObject as _;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio_rustls::rustls::sign::CertifiedKey;

pub use self::x509::CertificateInfo;
use crate::Error;

/// A certificate chain and the matching private key. It is cheap to clone.
#[derive(Clone)]
pub struct Identity(Arc<Parts>);

struct Parts {
    certified: Arc<CertifiedKey>,
    key: PrivateKeyDer<'static>,
    info: CertificateInfo,
}

impl Identity {
    /// Parses a chain and its key. Both may be the content of the same file.
    pub fn from_pem(certificates: &[u8], key: &[u8]) -> Result<Self, Error> {
        let invalid = |cause: &str| Error::Invalid(cause.to_owned());
        let [certificates, key] = [certificates, key].map(|file| normalize(file).into_bytes());
        let chain: Vec<_> = CertificateDer::pem_slice_iter(&certificates).map_while(Result::ok).collect();
        let info = chain.first().and_then(|leaf| CertificateInfo::parse(leaf));
        let info = info.ok_or_else(|| invalid("the certificate is not valid X.509 in PEM"))?;
        let key = PrivateKeyDer::from_pem_slice(&key).map_err(|_| invalid("the key is not an unencrypted PEM key"))?;
        let signer = any_supported_type(&key)
            .map_err(|_| invalid("the key's type is not supported; use P-256, P-384, Ed25519 or RSA-2048 to 4096"))?;
        if signer.public_key().is_some_and(|public| public.as_ref() != info.public_key.as_slice()) {
            return Err(invalid("the key does not belong to the certificate"));
        }
        Ok(Self(Arc::new(Parts { certified: Arc::new(CertifiedKey::new(chain, signer)), key, info })))
    }

    /// Returns the certificate, followed by any intermediate CAs.
    pub fn chain(&self) -> &[CertificateDer<'static>] {
        &self.0.certified.cert
    }

    /// Returns a copy of the private key.
    pub fn key(&self) -> PrivateKeyDer<'static> {
        self.0.key.clone_key()
    }

    /// Returns the chain and the key in the form that the certificate resolvers of `rustls` use.
    pub fn certified_key(&self) -> Arc<CertifiedKey> {
        Arc::clone(&self.0.certified)
    }

    /// Returns the subject and the validity period of the certificate.
    pub fn info(&self) -> &CertificateInfo {
        &self.0.info
    }

    /// Returns the chain and the key in PEM.
    pub fn to_pem(&self) -> String {
        self.chain_pem() + &self.key_pem()
    }

    /// Returns the time to rotate the certificate: between 70% and 90% of its lifetime, as in the kubelet.
    ///
    /// The fraction is derived from the key, so that it differs between nodes and survives a restart.
    pub fn renew_at(&self) -> SystemTime {
        let CertificateInfo { not_before, not_after, public_key, .. } = self.info();
        let random = f64::from(public_key.iter().fold(0_u8, |sum, byte| sum.wrapping_add(*byte))) / 255.0;
        *not_before + not_after.duration_since(*not_before).unwrap_or_default().mul_f64(0.7 + 0.2 * random)
    }

    pub(crate) fn chain_pem(&self) -> String {
        self.chain().iter().map(|der| pem("CERTIFICATE", der)).collect()
    }

    pub(crate) fn key_pem(&self) -> String {
        let label = match &self.0.key {
            PrivateKeyDer::Pkcs1(_) => "RSA PRIVATE KEY",
            PrivateKeyDer::Sec1(_) => "EC PRIVATE KEY",
            _ => "PRIVATE KEY",
        };
        pem(label, self.0.key.secret_der())
    }
}

impl PartialEq for Identity {
    fn eq(&self, other: &Self) -> bool {
        self.chain() == other.chain()
    }
}

impl Eq for Identity {}

impl fmt::Debug for Identity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "identity of {}", self.info().common_name)
    }
}

/// Returns the SHA-256 digest in hexadecimal.
pub(crate) fn digest(bytes: &[u8]) -> String {
    hex(ring::digest::digest(&ring::digest::SHA256, bytes).as_ref())
}
