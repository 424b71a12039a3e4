//! Obtains a certificate through a CertificateSigningRequest.

use std::io::ErrorKind;
use std::path::Path;
use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use husk_util::pem::encode as pem;
use rcgen::{CertificateParams, DistinguishedName, DnType, KeyPair, PKCS_ECDSA_P256_SHA256};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep, sleep_until};
use tokio_rustls::rustls::pki_types::PrivatePkcs8KeyDer;
use tokio_rustls::rustls::pki_types::pem::PemObject as _;

use super::state::{CLIENT_KEY, NODE_PASSWORD};
use crate::files::read_file;
use crate::identity::digest;
use crate::supervisor::{self, Applicant};
use crate::{Client, Credentials, Error, Identity, Server, WatchEvent, Watcher, files};

const PATH: &str = "/apis/certificates.k8s.io/v1/certificatesigningrequests";
/// Time after which a pending request is reported. Automatic approval and signing take less.
const REPORT_DELAY: Duration = Duration::from_secs(2);
/// Time after which the wait for a certificate ends, so that the caller can try other credentials.
const SIGNING_TIMEOUT: Duration = Duration::from_secs(15 * 60);

/// A request for a node's client certificate or serving certificate.
///
/// The key is stored before the request is submitted, and the request's name is derived from the key. A node that
/// restarts therefore waits for the same request, and retries create no further ones.
pub(super) struct Request<'a> {
    pub(super) node_name: &'a str,
    /// The DNS names and addresses of a serving certificate. A client certificate has none.
    pub(super) names: &'a [String],
    /// The file that holds the key until the caller has stored the certificate.
    pub(super) key_file: &'a Path,
    /// The certificate that is being replaced. Its key is never used again.
    pub(super) replaces: Option<&'a Identity>,
}

impl Request<'_> {
    /// Submits the request unless it exists, and waits until it is signed. Calls `pending` with a description of the
    /// request if it awaits approval.
    pub(super) async fn obtain(&self, client: &Client, pending: &(dyn Fn(&str) + Sync)) -> Result<Identity, Error> {
        let key = self.key()?;
        let credentials = client.credentials().borrow().clone();
        if let Some(credentials) = &credentials
            && let Some(supervisor) = &credentials.supervisor
        {
            return Box::pin(self.obtain_from(supervisor, credentials, &key)).await;
        }

        let token = credentials.and_then(|credentials| credentials.token.clone());
        // Approval depends on the requester, so each token gets its own request. The ID is the public part of a token.
        let requester = token.as_deref().and_then(|token| token.split_once('.')).map_or("", |(id, _)| id);
        let inputs =
            format!("{} {} {requester} {}", digest(key.public_key_raw()), self.node_name, self.names.join(","));
        let name = format!("node-csr-{}", &digest(inputs.as_bytes())[..32]);
        match client.create(PATH, &self.object(&name, &key)?).await {
            Err(error) if !error.is_conflict() => return Err(error),
            _ => {}
        }
        let mut watcher = Watcher::new(client.clone(), PATH, &format!("metadata.name={name}")).metered(true);
        let mut unreported: Option<String> = None;
        let deadline = Instant::now() + SIGNING_TIMEOUT;
        loop {
            let event = tokio::select! {
                event = watcher.next() => event,
                () = sleep_until(deadline) => {
                    let remedy = format!("check it with `kubectl get csr {name}`");
                    return Err(Error::unreachable(format!("certificate request {name} is not signed yet; {remedy}")));
                }
                () = sleep(REPORT_DELAY), if unreported.is_some() => {
                    pending(&unreported.take().unwrap_or_default());
                    continue;
                }
            };
            let object = match event {
                WatchEvent::Listed(mut objects) => objects.pop(),
                WatchEvent::Applied(object) => Some(object),
                WatchEvent::Deleted(_) => None,
                WatchEvent::Failed(error) => return Err(error),
            };
            let object = object.ok_or_else(|| Error::Invalid(format!("certificate request {name} was deleted")))?;
            let status = &object["status"];
            let condition = |kind: &str| status["conditions"].as_array()?.iter().find(|found| found["type"] == kind);
            for (kind, outcome) in [("Denied", "was denied"), ("Failed", "could not be signed")] {
                if let Some(found) = condition(kind) {
                    let detail = found["message"].as_str().or(found["reason"].as_str()).unwrap_or("no reason given");
                    return Err(Error::Invalid(format!(
                        "certificate request {name} {outcome} ({detail}); to let the node ask again, run \
                         `kubectl delete csr {name}`"
                    )));
                }
            }
            unreported = Some(match status["certificate"].as_str().filter(|chain| !chain.is_empty()) {
                Some(chain) => return self.accept(client, &name, chain, &key),
                None if condition("Approved").is_some() => {
                    format!("certificate request {name} is approved and awaits the cluster's signer")
                }
                None => format!(
                    "certificate request {name} awaits approval; unless that is automatic, run \
                     `kubectl certificate approve {name}`"
                ),
            });
        }
    }

    /// Has the supervisor of k3s or RKE2 issue the certificate.
    async fn obtain_from(
        &self,
        supervisor: &Server,
        credentials: &Credentials,
        key: &KeyPair,
    ) -> Result<Identity, Error> {
        let applicant = Applicant { name: self.node_name, password: &self.password()?, names: self.names };
        let chain = supervisor::sign(credentials, supervisor, &applicant, self.encode(key)?).await?;

        let own = pem("PRIVATE KEY", key.serialized_der());
        let issued = Identity::from_pem(&chain, own.as_bytes()).or_else(|_| Identity::from_pem(&chain, &chain));
        issued.map_err(|error| Error::Invalid(format!("the certificate from {supervisor} is unusable: {error}")))
    }

    /// Returns the stored node password, or stores a new one.
    fn password(&self) -> Result<String, Error> {
        let path = self.key_file.with_file_name(NODE_PASSWORD);
        // After a failed read, another password would lock the node out.
        if !matches!(path.try_exists(), Ok(false)) || husk_util::spare::is_held(&path) {
            let stored = read_file(&path).map_err(|error| Error::Invalid(format!("{}: {error}", path.display())))?;
            return Ok(String::from_utf8_lossy(&stored).trim().to_owned());
        }

        let random = ring::rand::generate::<[u8; 32]>(&ring::rand::SystemRandom::new());
        let password = digest(&random.map_err(|_| Error::Invalid("cannot generate a password".into()))?.expose());
        files::write(&path, password.as_bytes()).map(|()| password)
    }

    /// Returns the stored key, or stores a new one. An unreadable file is kept, because its request may be approved.
    fn key(&self) -> Result<KeyPair, Error> {
        let stored = self.stored_key();
        if let Ok(Some(key)) = stored {
            return Ok(key);
        }

        let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)
            .map_err(|error| Error::Invalid(format!("cannot generate a key: {error}")))?;
        match stored.and_then(|_| files::write(self.key_file, pem("PRIVATE KEY", key.serialized_der()).as_bytes())) {
            // Without the file, each attempt makes a new request. That is better than losing access to the cluster.
            Err(_) if self.replaces.is_some() && self.key_file.ends_with(CLIENT_KEY) => Ok(key),
            written => written.map(|()| key),
        }
    }

    /// Returns the stored key, unless it is missing, invalid or already in use.
    fn stored_key(&self) -> Result<Option<KeyPair>, Error> {
        let text = match read_file(self.key_file) {
            Err(error) if error.raw_os_error().is_some() && error.kind() != ErrorKind::NotFound => {
                let path = self.key_file.display();
                return Err(Error::Invalid(format!("{path}: {error}; check the disk, or remove the file")));
            }
            read => read.unwrap_or_default(),
        };

        let in_use = self.replaces.map(Identity::key);
        let stored = PrivatePkcs8KeyDer::from_pem_slice(&text).ok();
        let stored = stored.filter(|der| in_use.as_ref().is_none_or(|key| key.secret_der() != der.secret_pkcs8_der()));
        Ok(stored.and_then(|der| KeyPair::try_from(&der).ok()))
    }

    /// Returns the request in DER.
    fn encode(&self, key: &KeyPair) -> Result<Vec<u8>, Error> {
        let invalid = |error: rcgen::Error| Error::Invalid(format!("cannot create a certificate request: {error}"));
        let mut params = CertificateParams::new(self.names.to_vec()).map_err(invalid)?;
        params.distinguished_name = DistinguishedName::new();
        params.distinguished_name.push(DnType::OrganizationName, "system:nodes");
        params.distinguished_name.push(DnType::CommonName, format!("system:node:{}", self.node_name));
        Ok(params.serialize_request(key).map_err(invalid)?.der().to_vec())
    }

    fn object(&self, name: &str, key: &KeyPair) -> Result<Value, Error> {
        let request = pem("CERTIFICATE REQUEST", &self.encode(key)?);
        let (signer, usage) = match self.names {
            [] => ("kubernetes.io/kube-apiserver-client-kubelet", "client auth"),
            _ => ("kubernetes.io/kubelet-serving", "server auth"),
        };
        Ok(json!({
            "apiVersion": "certificates.k8s.io/v1", "kind": "CertificateSigningRequest", "metadata": {"name": name},
            "spec": {
                "request": BASE64_STANDARD.encode(request), "signerName": signer, "usages": ["digital signature", usage],
            },
        }))
    }

    /// Checks the issued certificate. If it is unusable, the key is discarded, so that the next request is a new one.
    fn accept(&self, client: &Client, name: &str, chain: &str, key: &KeyPair) -> Result<Identity, Error> {
        let chain = BASE64_STANDARD.decode(chain).unwrap_or_default();
        let cause = match Identity::from_pem(&chain, pem("PRIVATE KEY", key.serialized_der()).as_bytes()) {
            Ok(identity) if identity.info().not_after <= client.now() => "it has expired".to_owned(),
            Ok(identity) if identity.info().node_name() != Some(self.node_name) => "it names another user".to_owned(),
            Ok(identity) => return Ok(identity),
            Err(error) => error.to_string(),
        };
        files::remove(self.key_file)?;
        Err(Error::Invalid(format!("the certificate in request {name} is unusable: {cause}; check the signer")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn password_of_format_1_is_kept() {
        let stored = include_str!("../../../../tests/fixtures/v3/node-password");
        let dir = tempfile::tempdir().expect("a directory");
        std::fs::write(dir.path().join("node-password"), stored).expect("written");

        let key_file = dir.path().join(CLIENT_KEY);
        let request = Request { node_name: "edge-7", names: &[], key_file: &key_file, replaces: None };
        assert_eq!(request.password().expect("a password"), stored);
    }

    #[test]
    fn unreadable_key_is_kept_and_invalid_key_replaced() {
        let dir = tempfile::tempdir().expect("a directory");
        let key_file = dir.path().join(CLIENT_KEY);
        let request = Request { node_name: "edge-7", names: &[], key_file: &key_file, replaces: None };

        // Even root cannot read a symlink to itself, but could replace it.
        std::os::unix::fs::symlink(&key_file, &key_file).expect("a symlink");
        assert!(request.key().is_err());
        assert!(key_file.is_symlink());

        std::fs::remove_file(&key_file).expect("removed");
        std::fs::write(&key_file, "not a key").expect("written");
        let key = request.key().expect("a new key");
        assert_eq!(request.key().expect("the stored key").serialized_der(), key.serialized_der());
    }
}
