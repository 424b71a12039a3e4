//! The cluster's certificate authority, which all runs share.

use std::sync::{Arc, LazyLock};
use std::time::{Duration, SystemTime};

use base64::prelude::{BASE64_STANDARD, Engine as _};
use husk_cluster::{Credentials, Identity, Server};
use husk_util::tls::crypto_provider;
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair, PublicKeyData};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::ServerConfig;
use tokio_rustls::rustls::pki_types::pem::PemObject as _;
use tokio_rustls::rustls::pki_types::{CertificateSigningRequestDer, PrivatePkcs8KeyDer, UnixTime};
use tokio_rustls::rustls::server::WebPkiClientVerifier;
use tokio_rustls::rustls::time_provider::TimeProvider;

use crate::outages::schedule::DAY;

/// The start of the DER bit string that holds an uncompressed P-256 point.
const POINT_HEADER: [u8; 3] = [0x03, 0x42, 0x00];
const POINT_BYTES: usize = 65;

static ISSUER: LazyLock<CertifiedIssuer<'static, KeyPair>> = LazyLock::new(new_authority);

/// The time at which every run starts, and at which TLS verifies certificates. Like kube-apiserver, the server answers
/// an expired certificate with 401 and not with an alert.
pub(crate) static EPOCH: LazyLock<SystemTime> = LazyLock::new(|| SystemTime::now() + Duration::from_secs(DAY));

#[derive(Debug)]
struct FrozenClock;

impl TimeProvider for FrozenClock {
    fn current_time(&self) -> Option<UnixTime> {
        EPOCH.duration_since(SystemTime::UNIX_EPOCH).ok().map(UnixTime::since_unix_epoch)
    }
}

pub(crate) static ACCEPTOR: LazyLock<TlsAcceptor> = LazyLock::new(|| {
    let key = KeyPair::generate().expect("a key");
    let params = CertificateParams::new(["127.0.0.1".to_owned()]).expect("a name");
    let chain = vec![params.signed_by(&key, &*ISSUER).expect("a certificate").into()];

    let provider = Arc::new(crypto_provider());
    let roots = Arc::new(anonymous().roots().expect("a CA"));
    let verifier = WebPkiClientVerifier::builder_with_provider(roots, provider.clone()).allow_unauthenticated();
    let mut config = ServerConfig::builder_with_details(provider, Arc::new(FrozenClock))
        .with_safe_default_protocol_versions()
        .expect("versions")
        .with_client_cert_verifier(verifier.build().expect("a verifier"))
        .with_single_cert(chain, PrivatePkcs8KeyDer::from(key.serialize_der()).into())
        .expect("a matching key");
    config.alpn_protocols = vec![b"h2".to_vec()];
    config.send_tls13_tickets = 0;
    Arc::new(config).into()
});

fn new_authority() -> CertifiedIssuer<'static, KeyPair> {
    let mut params = CertificateParams::default();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    CertifiedIssuer::self_signed(params, KeyPair::generate().expect("a key")).expect("a certificate")
}

/// Returns the cluster's CA and a new one, as they are published in the first step of a rotation.
pub(crate) fn rotating_authorities() -> String {
    pem("CERTIFICATE", ISSUER.der()) + &pem("CERTIFICATE", new_authority().der())
}

fn anonymous() -> Credentials {
    Credentials::new(Server::parse("https://127.0.0.1:1").expect("a URL"), vec![ISSUER.der().clone()])
}

pub(crate) fn token_credentials() -> Credentials {
    let mut credentials = anonymous();
    credentials.token = Some("abcdef.0123456789abcdef".into());
    credentials
}

pub(crate) fn node_credentials(expires: SystemTime) -> Credentials {
    let key = KeyPair::generate().expect("a key");
    let text = issue(&key, expires) + &pem("PRIVATE KEY", key.serialized_der());
    let mut credentials = anonymous();
    credentials.identity = Some(Identity::from_pem(text.as_bytes(), text.as_bytes()).expect("an identity"));
    credentials
}

/// Returns `status.certificate` for the `spec.request` of a CertificateSigningRequest.
pub(crate) fn sign(request: &str, expires: SystemTime) -> String {
    let text = BASE64_STANDARD.decode(request).expect("base64");
    let der = CertificateSigningRequestDer::from_pem_slice(&text).expect("a request");
    let header = der.windows(POINT_HEADER.len()).position(|bytes| bytes == POINT_HEADER).expect("a P-256 key");
    BASE64_STANDARD.encode(issue(&Point(&der[header + POINT_HEADER.len()..][..POINT_BYTES]), expires))
}

fn issue(key: &impl PublicKeyData, expires: SystemTime) -> String {
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, "system:node:edge");
    params.distinguished_name.push(DnType::OrganizationName, "system:nodes");
    params.not_before = (*EPOCH).into();
    params.not_after = expires.into();
    pem("CERTIFICATE", params.signed_by(key, &*ISSUER).expect("a certificate").der())
}

fn pem(label: &str, der: &[u8]) -> String {
    format!("-----BEGIN {label}-----\n{}\n-----END {label}-----\n", BASE64_STANDARD.encode(der))
}

/// A public P-256 key.
struct Point<'a>(&'a [u8]);

impl PublicKeyData for Point<'_> {
    fn der_bytes(&self) -> &[u8] {
        self.0
    }

    fn algorithm(&self) -> &'static rcgen::SignatureAlgorithm {
        &rcgen::PKCS_ECDSA_P256_SHA256
    }
}
