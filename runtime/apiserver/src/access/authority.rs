//! The node's certificate authority, whose key also protects service account tokens.

use std::net::IpAddr;
use std::path::Path;
use std::{fs, io};

use husk_util::{Durability, FileMode, Replacement, pem, spare};
use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair, KeyUsagePurpose,
    PKCS_ECDSA_P256_SHA256,
};
use ring::hmac;
use tokio_rustls::rustls::RootCertStore;
use tokio_rustls::rustls::pki_types::pem::PemObject as _;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer};

/// The names under which pods reach the API.
pub(crate) const SERVICE_NAMES: [&str; 4] =
    ["kubernetes", "kubernetes.default", "kubernetes.default.svc", "kubernetes.default.svc.cluster.local"];

/// Issues the certificate that the API presents to pods, and service account tokens.
pub struct Authority {
    key: KeyPair,
    certificate: String,
    pub(super) token_key: hmac::Key,
    /// Identifies the current boot of the machine, within which its uptime is comparable.
    pub(super) boot: String,
}

impl Authority {
    /// Creates an authority with a new key.
    pub fn generate() -> io::Result<Self> {
        let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).map_err(io::Error::other)?;
        let certificate = authority_params().self_signed(&key).map_err(io::Error::other)?;
        Ok(Self::new(key, certificate.der()))
    }

    /// Reads a file that [`save`](Self::save) has written.
    pub fn read(path: &Path) -> io::Result<Self> {
        let bytes = spare::read(path)?;
        let key = PrivatePkcs8KeyDer::from_pem_slice(&bytes).ok().and_then(|der| KeyPair::try_from(&der).ok());
        // The pods' HTTPS client trusts this certificate, and fails for every server if it cannot parse it.
        let certificate = CertificateDer::from_pem_slice(&bytes).ok();
        let found = key.zip(certificate.filter(|der| RootCertStore::empty().add(der.clone()).is_ok()));
        let invalid = || io::Error::new(io::ErrorKind::InvalidData, "expected a key and a certificate in PEM");
        found.map(|(key, certificate)| Self::new(key, &certificate)).ok_or_else(invalid)
    }

    /// Atomically writes the key and the certificate to a PEM file that only the current user can read.
    pub fn save(&self, path: &Path) -> io::Result<()> {
        let text = pem::encode("PRIVATE KEY", self.key.serialized_der()) + &self.certificate;
        Replacement::new(path, FileMode::PRIVATE, Durability::New)
            .via(path.with_extension("new"))
            .write(text.as_bytes())
    }

    /// Returns the authority's certificate in PEM, which pods get as `ca.crt`.
    pub fn certificate(&self) -> &str {
        &self.certificate
    }

    fn new(key: KeyPair, certificate: &[u8]) -> Self {
        let secret = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key.serialized_der()), b"service account tokens");
        let boot = fs::read_to_string("/proc/sys/kernel/random/boot_id");
        Self {
            key,
            certificate: pem::encode("CERTIFICATE", certificate),
            token_key: hmac::Key::new(hmac::HMAC_SHA256, secret.as_ref()),
            boot: boot.map_or_else(|_| uuid::Uuid::new_v4().to_string(), |id| id.trim().to_owned()),
        }
    }

    /// Issues a certificate, with a new key, for the Service `kubernetes` at the given addresses.
    pub(crate) fn serving_certificate(
        &self,
        addresses: &[IpAddr],
    ) -> Result<(CertificateDer<'static>, PrivateKeyDer<'static>), rcgen::Error> {
        let mut params = params("kube-apiserver");
        for name in SERVICE_NAMES {
            params.subject_alt_names.push(rcgen::SanType::DnsName(name.try_into()?));
        }
        params.subject_alt_names.extend(addresses.iter().copied().map(rcgen::SanType::IpAddress));
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
        params.use_authority_key_identifier_extension = true;
        let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?;
        let certificate = params.signed_by(&key, &Issuer::new(authority_params(), &self.key))?;
        Ok((certificate.der().clone(), PrivatePkcs8KeyDer::from(key.serialize_der()).into()))
    }
}

impl std::fmt::Debug for Authority {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Authority").finish_non_exhaustive()
    }
}

/// Returns the parameters of a certificate that is valid at any time, because a node may have lost its clock.
fn params(common_name: &str) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, common_name);
    (params.not_before, params.not_after) = (rcgen::date_time_ymd(1970, 1, 1), rcgen::date_time_ymd(4096, 1, 1));
    params
}

/// Returns the parameters of the authority's certificate. Stored certificates depend on the name staying the same.
fn authority_params() -> CertificateParams {
    let mut params = params("husk-ca");
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
    params
}
