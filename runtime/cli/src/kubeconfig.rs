//! `husk kubeconfig`: creates a node's credentials for remote access, and the matching kubeconfig for `kubectl`.

use std::fs::{self, DirBuilder, File};
use std::io::Write as _;
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::{Context, Result, ensure};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use clap::Args;
use husk_apiserver::Credentials;
use serde_json::json;
use uuid::Uuid;

use crate::out::out;

/// Server name in a node's certificate. The kubeconfig pins that certificate, so the node's address may change.
const SERVER_NAME: &str = "husk";

pub(crate) const HELP: &str = "\
Adds the digest of a new token to the directory, plus a key and a certificate if it has none. Use it as the node's husk.credentialsPath,
which the agent reads at startup. The kubeconfig is printed to standard output. It grants full access to the node until its line is
removed from the file `tokens`.

Examples:
  husk kubeconfig --credentials pump-3/credentials --server https://pump-3:6443 > pump-3.kubeconfig
  kubectl --kubeconfig pump-3.kubeconfig get pods";

/// Arguments of `husk kubeconfig`.
#[derive(Args)]
pub(crate) struct Kubeconfig {
    /// The node's credentials directory; created if it does not exist
    #[arg(long, value_name = "DIR")]
    credentials: PathBuf,
    /// URL at which kubectl reaches the node's husk.secureListen, such as `https://pump-3:6443`
    #[arg(long, value_name = "URL")]
    server: String,
    /// Name of the token's user
    #[arg(long, value_name = "NAME", default_value = "admin")]
    user: String,
}

impl Kubeconfig {
    /// Adds a token and writes the kubeconfig.
    pub(crate) fn run(self) -> Result<ExitCode> {
        let Self { credentials, server, user } = self;
        let host = server.strip_prefix("https://").filter(|host| !host.is_empty());
        let host = host.with_context(|| format!("--server {server}: expected a URL such as https://pump-3:6443"))?;
        ensure!(!user.contains(char::is_control), "--user {user:?}: must be one line");
        DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(&credentials)
            .with_context(|| credentials.display().to_string())?;
        let [certificate, key, tokens] =
            [Credentials::CERTIFICATE, Credentials::KEY, Credentials::TOKENS].map(|file| credentials.join(file));
        if !certificate.exists() && !key.exists() {
            let new = rcgen::generate_simple_self_signed([SERVER_NAME.to_owned()])?;
            append(&key, &pem("PRIVATE KEY", &new.signing_key.serialize_der()))?;
            append(&certificate, &pem("CERTIFICATE", new.cert.der()))?;
        }
        append(&tokens, "")?;
        // Report invalid credentials here, rather than later on an unattended node.
        Credentials::read(&credentials)?;
        let token = format!("{}{}", Uuid::new_v4().simple(), Uuid::new_v4().simple());
        let lacks_newline = fs::read(&tokens)?.last().is_some_and(|last| *last != b'\n');
        append(&tokens, &format!("{}{} {user}\n", if lacks_newline { "\n" } else { "" }, Credentials::digest(&token)))?;
        let (authority, user) = (BASE64_STANDARD.encode(fs::read(&certificate)?), format!("{user}@{host}"));
        out(serde_json::to_string_pretty(&json!({
            "apiVersion": "v1", "kind": "Config", "current-context": host,
            "clusters": [{"name": host, "cluster": {"server": server, "tls-server-name": SERVER_NAME, "certificate-authority-data": authority}}],
            "users": [{"name": user, "user": {"token": token}}],
            "contexts": [{"name": host, "context": {"cluster": host, "user": user}}],
        }))?);
        Ok(ExitCode::SUCCESS)
    }
}

/// Appends to a file, creating it with access for the owner only.
fn append(path: &Path, text: &str) -> Result<()> {
    let file = File::options().create(true).append(true).mode(0o600).open(path);
    file.and_then(|mut file| file.write_all(text.as_bytes())).with_context(|| path.display().to_string())
}

fn pem(label: &str, der: &[u8]) -> String {
    let lines: String = der.chunks(48).map(|line| BASE64_STANDARD.encode(line) + "\n").collect();
    format!("-----BEGIN {label}-----\n{lines}-----END {label}-----\n")
}
