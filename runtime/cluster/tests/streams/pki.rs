//! A certificate authority for one test.

use base64::prelude::{BASE64_STANDARD, Engine as _};
use husk_cluster::Identity;
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair};
use tokio_rustls::rustls::pki_types::CertificateDer;

pub(crate) struct Authority {
    issuer: Issuer<'static, KeyPair>,
    pub(crate) certificate: CertificateDer<'static>,
}

impl Authority {
    pub(crate) fn new() -> Self {
        let (mut params, key) = (CertificateParams::default(), KeyPair::generate().expect("a key"));
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let certificate = params.self_signed(&key).expect("a certificate").der().clone();
        Self { issuer: Issuer::new(params, key), certificate }
    }

    pub(crate) fn pem(&self) -> String {
        pem("CERTIFICATE", &self.certificate)
    }

    /// Issues a certificate for a client, or for a server on loopback.
    pub(crate) fn issue(&self, name: &str, group: &str) -> Identity {
        self.issue_until(name, group, 4000)
    }

    pub(crate) fn issue_until(&self, name: &str, group: &str, year: i32) -> Identity {
        let mut params = CertificateParams::new(["127.0.0.1".to_owned()]).expect("a name");
        params.distinguished_name.push(DnType::CommonName, name);
        params.distinguished_name.push(DnType::OrganizationName, group);
        params.not_after = rcgen::date_time_ymd(year, 1, 1);
        let key = KeyPair::generate().expect("a key");
        let certificate = pem("CERTIFICATE", params.signed_by(&key, &self.issuer).expect("a certificate").der());
        let key = pem("PRIVATE KEY", key.serialized_der());
        Identity::from_pem(certificate.as_bytes(), key.as_bytes()).expect("an identity")
    }

    pub(crate) fn node(&self, name: &str) -> Identity {
        self.issue(&format!("system:node:{name}"), "system:nodes")
    }
}

fn pem(label: &str, der: &[u8]) -> String {
    format!("-----BEGIN {label}-----\n{}\n-----END {label}-----\n", BASE64_STANDARD.encode(der))
}
