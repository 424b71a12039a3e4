//! Certificates of registries and of the hosts that they redirect to.

use std::process::Command;
use std::sync::Arc;
use std::{env, thread};

use base64::Engine as _;
use husk_images::{Imported, Registries, RegistryConfig};
use husk_util::tls::crypto_provider;
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair};
use tokio_rustls::rustls::ServerConfig;
use tokio_rustls::rustls::pki_types::PrivateKeyDer;

use crate::interop::server::{Response, Server};
use crate::interop::support::{Image, Node};

/// A certificate with its key.
pub(super) struct Identity {
    params: CertificateParams,
    key: KeyPair,
    certificate: rcgen::Certificate,
}

impl Identity {
    /// Returns a self-signed CA certificate for the loopback address, as `openssl req -x509` makes it.
    pub(super) fn ca(name: &str) -> Self {
        Self::ca_with(name, |_| {})
    }

    fn ca_with(name: &str, change: fn(&mut CertificateParams)) -> Self {
        let mut params = CertificateParams::new(["127.0.0.1".to_owned()]).expect("parameters");
        params.distinguished_name.push(DnType::CommonName, name);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        change(&mut params);
        let key = KeyPair::generate().expect("a key");
        Self { certificate: params.self_signed(&key).expect("signed"), params, key }
    }

    /// Issues a server certificate for the loopback address.
    fn issue(&self) -> Self {
        let params = CertificateParams::new(["127.0.0.1".to_owned()]).expect("parameters");
        let key = KeyPair::generate().expect("a key");
        let certificate = params.signed_by(&key, &Issuer::from_params(&self.params, &self.key)).expect("signed");
        Self { params, key, certificate }
    }

    pub(super) fn pem(&self) -> String {
        let text = base64::engine::general_purpose::STANDARD.encode(self.certificate.der());
        format!("-----BEGIN CERTIFICATE-----\n{text}\n-----END CERTIFICATE-----\n")
    }

    pub(super) fn server_config(&self) -> Arc<ServerConfig> {
        let key = PrivateKeyDer::Pkcs8(self.key.serialize_der().into());
        let builder =
            ServerConfig::builder_with_provider(crypto_provider().into()).with_safe_default_protocol_versions();
        let config = builder
            .expect("versions")
            .with_no_client_auth()
            .with_single_cert(vec![self.certificate.der().clone()], key);
        Arc::new(config.expect("a configuration"))
    }

    /// Starts a registry with this certificate, which redirects blob requests to `storage` if there is one.
    fn serve(&self, storage: Option<&Server>) -> Server {
        let (image, storage) = (Image::module("app"), storage.map(|storage| storage.host.clone()));
        Server::start_with(Some(self.server_config()), move |request| match &storage {
            Some(storage) if request.has("/blobs/") => {
                Response::new(307, "").header("Location", &format!("https://{storage}{}", &request.line()[4..]))
            }
            _ => image.serve(request),
        })
    }
}

fn pull(server: &Server, ca: Option<&Identity>) -> Result<Imported, String> {
    let node = Node::new();
    let ca_file = ca.map(|ca| node.file("ca.pem", ca.pem().as_bytes()));
    let known = vec![RegistryConfig { host: server.host.clone(), insecure: false, ca_file }];
    node.pull_with(&server.name(), &Registries { known, ..Registries::default() }).map_err(|failure| failure.message)
}

/// Runs the current test again in a process whose system certificates are in a file that does not exist yet. Returns
/// that file's path in the new process, and `None` in this one.
fn with_own_system_certificates() -> Option<String> {
    const MARKER: &str = "HUSK_TEST_SYSTEM_CERTIFICATES";
    if let Ok(path) = env::var(MARKER) {
        return Some(path);
    }
    let dir = Node::new();
    let mut rerun = Command::new(env::current_exe().expect("tests have a path"));
    rerun.args([thread::current().name().expect("a test's thread has its name"), "--exact"]).env_clear();
    let output =
        rerun.envs([MARKER, "SSL_CERT_FILE"].map(|name| (name, dir.path("system.pem")))).output().expect("started");
    let stdout = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success() && stdout.contains("1 passed"), "{stdout}");
    None
}

#[test]
fn system_certificates_are_optional() {
    let Some(_) = with_own_system_certificates() else { return };
    let image = Image::module("app");
    Node::new().pull(&Server::start(move |request| image.serve(request)).name()).expect("pulled without TLS");
    let ca = Identity::ca("private");
    let server = ca.issue().serve(None);
    pull(&server, Some(&ca)).expect("pulled with caFile");
    let error = pull(&server, None).expect_err("untrusted");
    assert!(error.contains("this system has no CA certificates"), "{error}");
}

#[test]
fn other_hosts_use_system_certificates() {
    let Some(system) = with_own_system_certificates() else { return };
    let [public, private, unknown] = ["public", "private", "unknown"].map(Identity::ca);
    std::fs::write(system, public.pem()).expect("written");
    for ca in [&public, &private] {
        pull(&private.issue().serve(Some(&ca.issue().serve(None))), Some(&private)).expect("pulled");
    }
    let storage = unknown.issue().serve(None);
    let error = pull(&private.issue().serve(Some(&storage)), Some(&private)).expect_err("untrusted");
    assert!(error.starts_with(&storage.host) && error.contains("UnknownIssuer"), "{error}");
    // For the registry itself, caFile replaces the system's certificates.
    let registry = public.issue().serve(None);
    pull(&registry, None).expect("pulled");
    let error = pull(&registry, Some(&private)).expect_err("untrusted");
    assert!(error.contains("neither in the registry's caFile"), "{error}");
}

#[test]
fn certificate_in_ca_file_is_accepted() {
    for identity in [Identity::ca("self-signed"), Identity::ca("absent").issue()] {
        pull(&identity.serve(None), Some(&identity)).expect("pulled");
    }
    let error = pull(&Identity::ca("same").serve(None), Some(&Identity::ca("same"))).expect_err("another key");
    assert!(error.contains("neither in the registry's caFile"), "{error}");
}

#[test]
fn certificate_in_ca_file_is_still_checked() {
    for (identity, expected) in [
        (
            Identity::ca_with("old", |params| params.not_after = rcgen::date_time_ymd(2001, 1, 1)),
            "check the system clock",
        ),
        (
            Identity::ca_with("new", |params| params.not_before = rcgen::date_time_ymd(3001, 1, 1)),
            "check the system clock",
        ),
        (Identity::ca_with("unnamed", |params| params.subject_alt_names.clear()), "not valid for name"),
    ] {
        let error = pull(&identity.serve(None), Some(&identity)).expect_err(expected);
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn password_is_not_sent_without_tls() {
    let (ca, node) = (Identity::ca("registry"), Node::new());
    let tokens = Server::start(|_| Response::new(200, r#"{"token": "t"}"#));
    let challenge = format!(r#"Bearer realm="http://{}/token""#, tokens.host);
    let server = Server::start_with(Some(ca.issue().server_config()), move |_| {
        Response::new(401, "").header("WWW-Authenticate", &challenge)
    });
    let logins = serde_json::json!({"auths": {&server.host: {"username": "ada", "password": "secret"}}});
    let credentials = Some(node.file("docker.json", logins.to_string().as_bytes()));
    let ca_file = Some(node.file("ca.pem", ca.pem().as_bytes()));
    let known = vec![RegistryConfig { host: server.host.clone(), insecure: false, ca_file }];
    let failure = node.pull_with(&server.name(), &Registries { known, credentials, ..Registries::default() });
    let message = failure.expect_err("denied").message;
    assert!(message.contains("token server without TLS") && message.contains("https://"), "{message}");
    assert!(tokens.requests("").iter().all(|request| request.header("authorization").is_none()));
}
