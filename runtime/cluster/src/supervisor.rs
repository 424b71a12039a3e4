//! The supervisor of k3s and RKE2, which publishes the cluster's CA and issues the certificates of nodes.
//!
//! These clusters allow no anonymous discovery, and approve no certificate requests by themselves.

use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use http_body_util::{BodyExt as _, Limited};
use husk_util::http_client::{full, start_http1};
use hyper::client::conn::http1;
use hyper::header::{AUTHORIZATION, HOST};
use hyper::http::request::Builder;
use hyper::{Request, StatusCode};
use serde_json::{Value, json};

use crate::client::dial::{Dialer, HTTP_1, STEP_TIMEOUT};
use crate::identity::digest;
use crate::json::items;
use crate::kubeconfig::parse_authorities;
use crate::{Credentials, Error, Server};

const NEW_TOKEN: &str = "create a token with `k3s token create` or `rke2 token create`";
/// The port at which RKE2 has its supervisor. That of k3s shares the port of the API server.
const RKE2_PORT: u16 = 9345;
/// Maximum time for one request, and maximum size of its response in bytes.
const TIMEOUT: Duration = Duration::from_secs(60);
const MAX_RESPONSE: usize = 1 << 20;

/// Returns whether `token` has the form `ID.SECRET` of a bootstrap token.
pub(crate) fn is_bootstrap_token(token: &str) -> bool {
    let is_part = |part: &str, length| {
        part.len() == length && part.bytes().all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit())
    };
    token.split_once('.').is_some_and(|(id, secret)| is_part(id, 6) && is_part(secret, 16))
}

/// A token of the form `K10HASH::SECRET`.
pub(crate) struct Token<'a> {
    ca_hash: &'a str,
    /// A bootstrap token, or `USER:PASSWORD`.
    secret: &'a str,
}

impl<'a> Token<'a> {
    pub(crate) fn parse(text: &'a str) -> Option<Self> {
        let (ca_hash, secret) = text.strip_prefix("K10")?.split_once("::")?;
        let has_hash = ca_hash.len() == 64 && ca_hash.bytes().all(|byte| byte.is_ascii_hexdigit());
        let has_secret = is_bootstrap_token(secret) || secret.split_once(':').is_some_and(|(_, it)| !it.is_empty());
        (has_hash && has_secret && secret.bytes().all(|byte| byte.is_ascii_graphic()))
            .then_some(Self { ca_hash, secret })
    }

    /// Returns whether this is the token of the servers, which gives control of the whole cluster.
    pub(crate) fn is_of_servers(&self) -> bool {
        self.secret.starts_with("server:")
    }

    /// Returns whether the password looks like the start of a generated one, which has 32 hexadecimal digits.
    pub(crate) fn may_be_cut(&self) -> bool {
        let is_start = |password: &str| password.len() < 32 && password.bytes().all(|byte| byte.is_ascii_hexdigit());
        self.secret.split_once(':').is_some_and(|(_, password)| is_start(password))
    }

    /// Returns whether the token pins this CA. A single CA is pinned by its PEM file, and a chain by its root.
    pub(crate) fn pins(&self, authority: &[u8]) -> bool {
        let file = husk_util::pem::encode("CERTIFICATE", authority);
        [authority, file.as_bytes()].into_iter().any(|bytes| self.ca_hash.eq_ignore_ascii_case(&digest(bytes)))
    }

    fn authorization(&self) -> String {
        match self.secret.split_once(':') {
            // An agent presents every password as that of the user `node`.
            Some((_, password)) => format!("Basic {}", BASE64_STANDARD.encode(format!("node:{password}"))),
            None => format!("Bearer {}", self.secret),
        }
    }
}

/// Fetches and verifies the cluster's CA, and finds its API server. The token is sent only to the verified server.
pub(crate) async fn discover(anonymous: &Credentials, text: &str, token: &Token<'_>) -> Result<Credentials, Error> {
    let server = &anonymous.server;
    let unverified = Credentials { unverified: true, ..anonymous.clone() };
    let bundle = match send(&unverified, server, "cacerts", Request::builder(), Vec::new()).await {
        Err(error) if !error.is_transient() || error.code() == Some(401) => Vec::new(),
        fetched => fetched?,
    };
    let mut authorities = parse_authorities(&bundle).map_err(|_| {
        Error::Invalid(format!("{server} is not a server of k3s or RKE2; for RKE2, use the port {RKE2_PORT}"))
    })?;

    if !token.ca_hash.eq_ignore_ascii_case(&digest(&bundle)) {
        authorities.retain(|authority| token.pins(authority));
    }
    if authorities.is_empty() {
        return Err(Error::Invalid(format!("the CA of {server} does not match the hash in the token; {NEW_TOKEN}")));
    }
    let credentials = Credentials { token: Some(text.to_owned()), authorities, ..anonymous.clone() };

    // A load balancer may have changed the port, so both programs are tried.
    let programs = if server.port == RKE2_PORT { ["rke2", "k3s"] } else { ["k3s", "rke2"] };
    let mut failure = Error::NotJoined;
    for program in programs {
        let supervisor = Server { prefix: format!("{}/v1-{program}", server.prefix), ..server.clone() };
        match send(&credentials, &supervisor, "config", Request::builder(), Vec::new()).await {
            Ok(config) => return Ok(with_api_server(credentials, supervisor, &config)),
            Err(error) if matches!(error.code(), Some(401 | 403 | 404)) => failure = error,
            Err(error) => return Err(error),
        }
    }
    Err(Error::Invalid(format!("{server} rejects the token, which is wrong or has expired ({failure}); {NEW_TOKEN}")))
}

fn with_api_server(mut credentials: Credentials, supervisor: Server, config: &[u8]) -> Credentials {
    let config: Value = serde_json::from_slice(config).unwrap_or_default();
    let port = |field: &str| config[field].as_u64().and_then(|port| u16::try_from(port).ok()).filter(|port| *port != 0);

    if let (Some(api), Some(own)) = (port("HTTPSPort"), port("SupervisorPort"))
        && api != own
    {
        credentials.server.port = api;
    }
    Credentials { supervisor: Some(supervisor), ..credentials }
}

/// The node for which a certificate is requested.
pub(crate) struct Applicant<'a> {
    pub(crate) name: &'a str,
    /// The secret that the cluster ties to the name at its first use.
    pub(crate) password: &'a str,
    /// The names and addresses of a serving certificate. A client certificate has none.
    pub(crate) names: &'a [String],
}

/// Has a certificate request in DER signed. Returns the chain in PEM, to which an old server adds a key of its choice.
pub(crate) async fn sign(
    credentials: &Credentials,
    supervisor: &Server,
    applicant: &Applicant<'_>,
    request: Vec<u8>,
) -> Result<Vec<u8>, Error> {
    let Applicant { name, password, names } = *applicant;
    let program = supervisor.prefix.rsplit('-').next().unwrap_or_default();
    let addresses: Vec<&str> =
        names.iter().map(String::as_str).filter(|it| it.parse::<std::net::IpAddr>().is_ok()).collect();

    let mut builder = Request::builder().method("POST");
    for (header, value) in [("Name", name), ("Password", password), ("IP", &addresses.join(","))] {
        builder = builder.header(format!("{program}-Node-{header}"), value);
    }
    let file = if names.is_empty() { "client-kubelet.crt" } else { "serving-kubelet.crt" };

    send(credentials, supervisor, file, builder, request).await.map_err(|error| match error.code() {
        Some(401) => Error::Invalid(format!("{program} rejects the node's token or certificate; {NEW_TOKEN}")),
        Some(403) => Error::Invalid(format!(
            "{program} refuses the node ({error}); if this device replaces another one, run `kubectl delete node {name}`"
        )),
        _ => error,
    })
}

/// Returns the API servers that the supervisor knows, or none if the cluster has no supervisor.
pub(crate) async fn api_servers(credentials: &Credentials) -> Result<Vec<Server>, Error> {
    let Some(supervisor) = &credentials.supervisor else { return Ok(Vec::new()) };
    let body = send(credentials, supervisor, "apiservers", Request::builder(), Vec::new()).await?;

    let list: Value = serde_json::from_slice(&body).unwrap_or_default();
    Ok(items(&list).iter().filter_map(|address| Server::parse(address.as_str()?).ok()).collect())
}

/// Returns the addresses of a supervisor, which runs beside each API server.
fn addresses_of(supervisor: &Server, credentials: &Credentials) -> Vec<Server> {
    let has_own_port = supervisor.port != credentials.server.port || supervisor.port == RKE2_PORT;
    let mut servers = credentials.servers();
    for server in &mut servers {
        if *server == credentials.server {
            server.host.clone_from(&supervisor.host);
        }
        if has_own_port {
            server.port = supervisor.port;
        }
    }
    servers
}

/// Sends one request on a connection of its own, and returns the body of a successful response.
async fn send(
    credentials: &Credentials,
    server: &Server,
    file: &str,
    builder: Builder,
    body: Vec<u8>,
) -> Result<Vec<u8>, Error> {
    let mut builder = builder.uri(format!("{}/{file}", server.prefix)).header(HOST, server.authority());
    if let Some(token) = credentials.token.as_deref().and_then(Token::parse) {
        builder = builder.header(AUTHORIZATION, token.authorization());
    }
    let request = builder.body(full(body.into())).map_err(|error| Error::Invalid(error.to_string()))?;

    let mut peer = None;
    let exchange = async {
        let dialer = Dialer::new(credentials, HTTP_1, STEP_TIMEOUT)?;
        let dialed = dialer.dial(addresses_of(server, credentials)).await?;
        peer = Some(dialed.peer);

        let (mut sender, connection) = start_http1(http1::Builder::new(), Box::new(dialed.stream)).await?;
        let mut driver = tokio::task::JoinSet::new();
        driver.spawn(connection);

        let response = sender.send_request(request).await?;
        let status = response.status();
        let body = Limited::new(response.into_body(), MAX_RESPONSE).collect().await?.to_bytes();
        Ok::<_, Box<dyn std::error::Error + Send + Sync>>((status, body))
    };
    let result = tokio::time::timeout(TIMEOUT, exchange).await.unwrap_or_else(|elapsed| Err(elapsed.into()));
    let is_handled = result.as_ref().is_ok_and(|(status, _)| !status.is_server_error());
    if let Some(peer) = peer.filter(|_| !is_handled) {
        peer.record_failure();
    }

    match result.map_err(|error| Error::unreachable(format!("cannot connect to {server}: {error}")))? {
        (StatusCode::OK, body) => Ok(body.into()),
        (status, body) => {
            let object =
                serde_json::from_slice(&body).unwrap_or_else(|_| json!({"message": status.canonical_reason()}));
            Err(Error::from_status(status.as_u16(), &object, None))
        }
    }
}
