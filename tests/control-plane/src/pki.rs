//! The CA that signs every certificate of a test cluster.

use std::ops::Range;
use std::time::SystemTime;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, PublicKeyData as _,
};
use serde_json::json;

/// A certificate and its key, in PEM.
#[derive(Clone, Debug)]
pub struct Issued {
    /// The certificate.
    pub certificate: String,
    /// The private key.
    pub key: String,
}

/// A self-signed CA.
pub struct Authority {
    params: CertificateParams,
    key: KeyPair,
    certificate: String,
}

impl Authority {
    /// Creates a CA with a new key. As with kubeadm, every CA has the same name.
    pub fn generate() -> Self {
        let (mut params, key) =
            (CertificateParams::default(), KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).expect("a key"));
        params.distinguished_name.push(DnType::CommonName, "kubernetes");
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::DigitalSignature];
        let certificate = pem("CERTIFICATE", params.self_signed(&key).expect("a certificate").der());
        Self { params, key, certificate }
    }

    /// Returns the CA's own certificate and key.
    pub fn own(&self) -> Issued {
        Issued { certificate: self.certificate.clone(), key: pem("PRIVATE KEY", self.key.serialized_der()) }
    }

    /// Returns the value of `--discovery-token-ca-cert-hash`.
    pub fn hash(&self) -> String {
        let digest = ring::digest::digest(&ring::digest::SHA256, &self.key.subject_public_key_info());
        format!("sha256:{}", hex(digest.as_ref()))
    }

    /// Issues a certificate for a client, and for a server on loopback. Without `validity` it never expires.
    pub fn issue(&self, common_name: &str, organizations: &[&str], validity: Option<Range<SystemTime>>) -> Issued {
        self.issue_for(&["127.0.0.1", "localhost"], common_name, organizations, validity)
    }

    /// Like [`issue`](Self::issue), but for a server with the given host names or addresses.
    pub fn issue_for(
        &self,
        hosts: &[&str],
        common_name: &str,
        organizations: &[&str],
        validity: Option<Range<SystemTime>>,
    ) -> Issued {
        let hosts: Vec<String> = hosts.iter().map(ToString::to_string).collect();
        let mut params = CertificateParams::new(hosts).expect("valid names");
        params.distinguished_name = DistinguishedName::new();
        // rcgen keeps one value per type, but treats the type's numeric form as another.
        let types = [DnType::OrganizationName, DnType::CustomDnType(vec![2, 5, 4, 10])];
        assert!(organizations.len() <= types.len(), "at most two organizations are supported");
        types.into_iter().zip(organizations).for_each(|(kind, name)| params.distinguished_name.push(kind, *name));
        params.distinguished_name.push(DnType::CommonName, common_name);
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth, ExtendedKeyUsagePurpose::ServerAuth];
        if let Some(validity) = validity {
            (params.not_before, params.not_after) = (validity.start.into(), validity.end.into());
        }
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).expect("a key");
        let certificate = params.signed_by(&key, &Issuer::from_params(&self.params, &self.key)).expect("a certificate");
        Issued { certificate: pem("CERTIFICATE", certificate.der()), key: pem("PRIVATE KEY", key.serialized_der()) }
    }

    /// Returns a kubeconfig that trusts this CA and presents a client certificate.
    pub fn kubeconfig(&self, server: &str, user: &Issued) -> String {
        let (certificate, key) = (BASE64_STANDARD.encode(&user.certificate), BASE64_STANDARD.encode(&user.key));
        self.kubeconfig_for(server, &json!({"client-certificate-data": certificate, "client-key-data": key}))
    }

    /// Returns a kubeconfig that trusts this CA and has the given fields for its user.
    pub fn kubeconfig_for(&self, server: &str, user: &serde_json::Value) -> String {
        let cluster =
            json!({"server": server, "certificate-authority-data": BASE64_STANDARD.encode(&self.certificate)});
        let file = json!({
            "apiVersion": "v1", "kind": "Config", "current-context": "local",
            "clusters": [{"name": "local", "cluster": cluster}],
            "users": [{"name": "local", "user": user}],
            "contexts": [{"name": "local", "context": {"cluster": "local", "user": "local"}}],
        });
        file.to_string()
    }
}

/// Returns random hexadecimal digits.
pub(crate) fn random_hex(digits: usize) -> String {
    let bytes: [u8; 32] = ring::rand::generate(&ring::rand::SystemRandom::new()).expect("random bytes").expose();
    hex(&bytes)[..digits].to_owned()
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

fn pem(label: &str, der: &[u8]) -> String {
    let lines: String = der.chunks(48).map(|line| BASE64_STANDARD.encode(line) + "\n").collect();
    format!("-----BEGIN {label}-----\n{lines}-----END {label}-----\n")
}
