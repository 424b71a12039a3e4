//! kubeadm's token-based discovery, which turns a join command into verified credentials.

mod join_text;

use std::fmt;
use std::path::Path;

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine as _};
use husk_util::Uplink;
use husk_util::text::decode_pasted;
use ring::hmac;
use tokio_rustls::rustls::pki_types::CertificateDer;

use self::join_text::find_command;
use crate::files::read_file;
use crate::identity::digest;
use crate::kubeconfig::{document, embedded_or_file, parse_authorities};
use crate::supervisor::{self, Token, is_bootstrap_token};
use crate::{CertificateInfo, Client, Credentials, Error, Server, k0s};

const CLUSTER_INFO: &str = "/api/v1/namespaces/kube-public/configmaps/cluster-info";
pub(crate) const NEW_COMMAND: &str = "get a join command with `kubeadm token create --print-join-command`";

/// The means to request a node's first certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Bootstrap {
    /// A bootstrap kubeconfig.
    Kubeconfig(Credentials),
    /// The output of `kubeadm token create --print-join-command`.
    Command(JoinCommand),
}

impl Bootstrap {
    /// Reads a file in either format.
    pub fn read(path: &Path) -> Result<Self, Error> {
        Self::parse(&read_file(path).map_err(|error| Error::Invalid(format!("{}: {error}", path.display())))?, path)
    }

    /// Parses either format. `path` names the source in errors, and locates the files that a kubeconfig refers to.
    pub fn parse(bytes: &[u8], path: &Path) -> Result<Self, Error> {
        let invalid = |cause: &dyn fmt::Display| Error::Invalid(format!("{}: {cause}", path.display()));
        let text = decode_pasted(bytes).unwrap_or_default();

        let credentials = match find_command(&text) {
            Some(command) => return command.map(Self::Command).map_err(|error| invalid(&error)),
            None if k0s::is_k0s_token(&text) => {
                Credentials::parse(&k0s::decode(&text).map_err(|it| invalid(&it))?, path)?
            }
            None if Token::parse(text.trim()).is_some() => {
                return Err(invalid(
                    &"a token of k3s does not name its server; write `husk join SERVER:6443 --token TOKEN`",
                ));
            }
            None => Credentials::parse(bytes, path)?,
        };
        // The file may come from a USB drive or from another person.
        match credentials.plugin {
            Some(_) => Err(invalid(
                &"a file to join with may not run a credential plugin; pass it to `husk agent --kubeconfig`",
            )),
            None => Ok(Self::Kubeconfig(credentials)),
        }
    }

    /// Returns the address of the API server.
    pub fn server(&self) -> &Server {
        match self {
            Self::Kubeconfig(credentials) => &credentials.server,
            Self::Command(command) => &command.server,
        }
    }

    /// Returns whether this trusts only CAs that `current` trusts, so that it cannot lead to another cluster.
    pub fn trusts(&self, current: &Credentials) -> bool {
        match self {
            Self::Kubeconfig(credentials) => credentials.authorities.iter().all(|ca| current.authorities.contains(ca)),
            Self::Command(JoinCommand { token, .. }) if let Some(token) = Token::parse(token) => {
                current.authorities.iter().any(|authority| token.pins(authority))
            }
            Self::Command(JoinCommand { ca_hashes, .. }) => {
                let is_known = |hash: &String| current.authorities.iter().any(|ca| ca_hash(ca) == *hash);
                !ca_hashes.is_empty() && ca_hashes.iter().all(is_known)
            }
        }
    }

    /// Returns the content for a file, which includes the token.
    pub fn to_text(&self) -> String {
        match self {
            Self::Kubeconfig(credentials) => credentials.to_kubeconfig(),
            Self::Command(JoinCommand { server, token, ca_hashes }) => match ca_hashes.join(",").as_str() {
                _ if Token::parse(token).is_some() => format!("husk join {server} --token {token}\n"),
                "" => format!("husk join {server} --token {token} --discovery-token-unsafe-skip-ca-verification\n"),
                hashes => format!("husk join {server} --token {token} --discovery-token-ca-cert-hash {hashes}\n"),
            },
        }
    }

    /// Returns the credentials, after discovery if that is necessary. Both use `uplink`.
    pub async fn resolve(&self, uplink: &Uplink) -> Result<Credentials, Error> {
        match self {
            Self::Kubeconfig(credentials) => Ok(credentials.clone().via(uplink)),
            Self::Command(command) => command.discover_via(uplink).await,
        }
    }
}

/// The arguments of `kubeadm join`, or a server and a token of k3s or RKE2.
#[derive(Clone, PartialEq, Eq)]
pub struct JoinCommand {
    server: Server,
    token: String,
    /// The accepted CAs as `sha256:HEX`. If there is none, only the token authenticates the cluster.
    ca_hashes: Vec<String>,
}

impl JoinCommand {
    /// Validates the arguments. `ca_hashes` may be empty only with `skip_ca_verification`.
    pub fn new(server: &str, token: &str, ca_hashes: &[String], skip_ca_verification: bool) -> Result<Self, Error> {
        let invalid = |cause: &str| Err(Error::Invalid(format!("{cause}; {NEW_COMMAND}")));
        let server = Server::parse(server)?;
        if Token::parse(token).is_some() {
            return Ok(Self { server, token: token.to_owned(), ca_hashes: Vec::new() });
        }
        if !is_bootstrap_token(token) {
            return invalid(
                "--token: expected a bootstrap token such as abcdef.0123456789abcdef, or a whole token of k3s, which starts with K10",
            );
        }
        let ca_hashes: Vec<_> =
            ca_hashes.iter().flat_map(|list| list.split(',')).map(str::to_ascii_lowercase).collect();
        if !ca_hashes.iter().all(|hash| is_ca_hash(hash)) {
            return invalid("--discovery-token-ca-cert-hash: expected sha256: and 64 hexadecimal digits");
        }
        if ca_hashes.is_empty() && !skip_ca_verification {
            return invalid("--discovery-token-ca-cert-hash is missing, so the cluster cannot be verified");
        }
        Ok(Self { server, token: token.to_owned(), ca_hashes })
    }

    pub(crate) fn is_for_same_cluster(&self, other: &Self) -> bool {
        self.server == other.server && self.ca_hashes == other.ca_hashes
    }

    /// Fetches the cluster's CA, and verifies it with the token and the hashes. The token is not sent.
    ///
    /// A token that the cluster does not know is reported with the code 404, because a new one takes a moment to appear.
    pub async fn discover(&self) -> Result<Credentials, Error> {
        self.discover_via(&Uplink::default()).await
    }

    async fn discover_via(&self, uplink: &Uplink) -> Result<Credentials, Error> {
        let anonymous = Credentials::new(self.server.clone(), Vec::new()).via(uplink);
        if let Some(token) = Token::parse(&self.token) {
            return supervisor::discover(&anonymous, &self.token, &token).await;
        }

        let (server, (id, secret)) = (&self.server, self.token.split_once('.').unwrap_or_default());
        let unverified = Credentials { unverified: true, ..anonymous.clone() };
        let info = Client::quiet(unverified).get(CLUSTER_INFO).await.map_err(|error| match error.code() {
            Some(401 | 403 | 404) => Error::Invalid(format!(
                "{server} does not publish kube-public/cluster-info: {error}; use a bootstrap kubeconfig instead"
            )),
            _ => error,
        })?;
        let content = info["data"]["kubeconfig"].as_str().unwrap_or_default();
        let Some(signature) = info["data"][format!("jws-kubeconfig-{id}").as_str()].as_str() else {
            let message =
                format!("{server} has no token with the ID {id}, which is wrong or has expired; {NEW_COMMAND}");
            return Err(Error::Status { code: 404, reason: "NotFound".into(), message, retry_after: None });
        };
        if !is_signed(content, signature, secret) {
            return Err(Error::Invalid(format!("the secret of token {id} is wrong for {server}; {NEW_COMMAND}")));
        }
        let authorities = published_authorities(content)
            .map_err(|cause| Error::Invalid(format!("kube-public/cluster-info at {server}: {cause}")))?;
        let actual: Vec<String> = authorities.iter().map(ca_hash).collect();
        // Other holders of the token could add their own CA to the bundle, so only the pinned ones are kept.
        let is_pinned = |ca: &CertificateDer<'_>| self.ca_hashes.is_empty() || self.ca_hashes.contains(&ca_hash(ca));
        let mut credentials =
            Credentials { authorities: authorities.into_iter().filter(is_pinned).collect(), ..anonymous };
        if credentials.authorities.is_empty() {
            return Err(Error::Invalid(format!(
                "the CA of {server} has the hash {}, which does not match --discovery-token-ca-cert-hash; {NEW_COMMAND}",
                actual.join(",")
            )));
        }
        Client::quiet(credentials.clone()).get(CLUSTER_INFO).await?;
        credentials.token = Some(self.token.clone());
        Ok(credentials)
    }
}

impl fmt::Debug for JoinCommand {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "join {}", self.server)
    }
}

/// Returns whether `hash` has the form `sha256:HEX`.
pub(crate) fn is_ca_hash(hash: &str) -> bool {
    hash.split_once(':').is_some_and(|(algorithm, hex)| {
        algorithm.eq_ignore_ascii_case("sha256") && hex.len() == 64 && hex.bytes().all(|byte| byte.is_ascii_hexdigit())
    })
}

/// Verifies a JSON Web Signature with detached content (RFC 7515, appendix F). The algorithm is always HS256.
fn is_signed(content: &str, signature: &str, secret: &str) -> bool {
    let Some((header, tag)) = signature.split_once("..") else { return false };
    let signed = format!("{header}.{}", BASE64_URL_SAFE_NO_PAD.encode(content));
    let key = hmac::Key::new(hmac::HMAC_SHA256, secret.as_bytes());
    BASE64_URL_SAFE_NO_PAD.decode(tag).is_ok_and(|tag| hmac::verify(&key, signed.as_bytes(), &tag).is_ok())
}

fn published_authorities(kubeconfig: &str) -> Result<Vec<CertificateDer<'static>>, String> {
    // Only embedded data is used, so that the server cannot name a local file.
    let data = document(kubeconfig.as_bytes())?["clusters"][0]["cluster"]["certificate-authority-data"].clone();
    let cluster = serde_json::json!({"certificate-authority-data": data});
    parse_authorities(&embedded_or_file(&cluster, "certificate-authority", Path::new(""))?.unwrap_or_default())
}

/// Returns the digest of a certificate's public key, as kubeadm prints it.
pub(crate) fn ca_hash(certificate: &CertificateDer<'_>) -> String {
    CertificateInfo::parse(certificate).map(|info| format!("sha256:{}", digest(&info.public_key))).unwrap_or_default()
}
