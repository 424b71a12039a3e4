//! Adds a token to a node's credentials directory, and writes the kubeconfig for it.

use std::fs::{self, DirBuilder, File};
use std::io::Write as _;
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::Path;

use anyhow::{Context, Result};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use husk_apiserver::{Credentials, ListedToken};
use husk_util::pem;
use husk_util::text::Encoding;
use serde::{Deserialize, Serialize};
use serde_json::json;
use uuid::Uuid;

/// Server name in a node's certificate. The kubeconfig pins that certificate, so the node's address may change.
const SERVER_NAME: &str = "husk";

/// The data with which a client and a node authenticate each other.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Access {
    /// The node's certificates in PEM, encoded in Base64.
    authority: String,
    token: String,
}

impl Access {
    /// Pairs a token with the certificate in a credentials directory.
    pub(crate) fn new(credentials: &Path, token: String) -> Result<Self> {
        let blocks = pem::blocks(&fs::read(credentials.join(Credentials::CERTIFICATE))?);
        let chain = blocks.iter().filter(|block| block.label() == "CERTIFICATE").map(pem::Block::to_string);
        Ok(Self { authority: BASE64_STANDARD.encode(chain.collect::<String>()), token })
    }

    /// Returns a kubeconfig with a context for each name and URL. The first context is the current one.
    pub(crate) fn kubeconfig(&self, user: &str, servers: &[(&str, String)]) -> String {
        let entries = |(name, server): &(&str, String)| {
            let cluster =
                json!({"server": server, "tls-server-name": SERVER_NAME, "certificate-authority-data": self.authority});
            (
                json!({"name": name, "cluster": cluster}),
                json!({"name": name, "context": {"cluster": name, "user": user}}),
            )
        };
        let (clusters, contexts): (Vec<_>, Vec<_>) = servers.iter().map(entries).unzip();

        let config = json!({
            "apiVersion": "v1", "kind": "Config", "current-context": servers.first().map(|(name, _)| name),
            "clusters": clusters, "users": [{"name": user, "user": {"token": self.token}}], "contexts": contexts,
        });
        format!("{config:#}")
    }
}

/// Returns a new random token.
pub(crate) fn generate() -> String {
    format!("{}{}", Uuid::new_v4().simple(), Uuid::new_v4().simple())
}

/// Creates a credentials directory with a key and a certificate for the URL `server`, unless it has them.
pub(crate) fn prepare_credentials(credentials: &Path, server: &str) -> Result<()> {
    DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(credentials)
        .with_context(|| credentials.display().to_string())?;
    let [certificate, key, tokens] =
        [Credentials::CERTIFICATE, Credentials::KEY, Credentials::TOKENS].map(|file| credentials.join(file));
    if [&certificate, &key].iter().all(|path| matches!(path.try_exists(), Ok(false))) {
        let pair = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
        let signed = rcgen::CertificateParams::new(certificate_names(server))?.self_signed(&pair)?;
        append(&key, pem::encode("PRIVATE KEY", &pair.serialize_der()))?;
        append(&certificate, pem::encode("CERTIFICATE", signed.der()))?;
    }
    append(&tokens, "")?;
    // Report invalid credentials here, rather than later on an unattended node.
    Credentials::read(credentials)?;
    Ok(())
}

/// Lists a token in a credentials directory.
pub(crate) fn add(credentials: &Path, entry: &ListedToken) -> Result<()> {
    let tokens = credentials.join(Credentials::TOKENS);
    let listed = fs::read(&tokens)?;
    let encoding = Encoding::detect(&listed);
    let lacks_newline = !listed.is_empty() && !listed.ends_with(&encoding.encode("\n"));

    let line = encoding.encode(&format!("{}{entry}\n", if lacks_newline { "\n" } else { "" }));
    husk_util::spare::update_existing(&tokens, || append(&tokens, &line))
}

/// Returns the names of a new certificate. The host of `server` is for clients that drop `tls-server-name`, as
/// `kubectl --server` does.
fn certificate_names(server: &str) -> Vec<String> {
    let url = server.parse::<hyper::Uri>().unwrap_or_default();
    let host = url.host().map(|host| host.trim_matches(['[', ']', '.']).to_ascii_lowercase());
    [SERVER_NAME.to_owned()].into_iter().chain(host.filter(|host| !host.is_empty() && host != SERVER_NAME)).collect()
}

/// Appends to a file, creating it with access for the owner only.
fn append(path: &Path, content: impl AsRef<[u8]>) -> Result<()> {
    let file = File::options().create(true).append(true).mode(0o600).open(path);
    file.and_then(|mut file| file.write_all(content.as_ref())).with_context(|| path.display().to_string())
}
