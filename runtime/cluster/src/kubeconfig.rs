//! Reads and writes kubeconfig files.

pub(crate) mod plugin;

use std::fmt;
use std::path::Path;
use std::sync::Arc;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use husk_util::Uplink;
use husk_util::pem::{encode as pem, normalize};
use husk_util::text::decode_pasted;
use hyper::Uri;
use serde_json::{Value, json};
use tokio_rustls::rustls::RootCertStore;
use tokio_rustls::rustls::pki_types::pem::PemObject as _;
use tokio_rustls::rustls::pki_types::{CertificateDer, ServerName};

use self::plugin::Plugin;
use crate::files::read_file;
use crate::json::items;
use crate::{Error, Identity};

/// Name of the cluster, the user and the context in the files that Husk writes.
pub(crate) const OWN_CONTEXT: &str = "husk-managed";

/// Name of the extension of a cluster that holds the URL of its supervisor.
const SUPERVISOR: &str = "husk.dev/supervisor";

/// The address of an API server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Server {
    /// A DNS name or an IP address, without brackets.
    pub host: String,
    /// The TCP port.
    pub port: u16,
    /// The path under which the API is served, without a trailing slash.
    pub(crate) prefix: String,
}

impl Server {
    /// Parses `https://HOST[:PORT][/PATH]`. The scheme may be omitted.
    pub fn parse(text: &str) -> Result<Self, Error> {
        Self::with_scheme(text, "https", 443).ok_or_else(|| {
            Error::Invalid(format!("{text:?} is not a valid API server address; write it like https://10.0.0.1:6443"))
        })
    }

    pub(crate) fn with_scheme(text: &str, scheme: &str, default_port: u16) -> Option<Self> {
        let url = if text.contains("://") { text.to_owned() } else { format!("{scheme}://{text}") };
        let url = url.parse::<Uri>().ok().filter(|url| url.scheme_str() == Some(scheme) && url.query().is_none())?;
        let port = match url.authority()?.as_str().strip_prefix(url.host()?)? {
            "" => default_port,
            rest => rest.strip_prefix(':')?.parse().ok().filter(|port| *port != 0)?,
        };
        let host = url.host()?.trim_matches(['[', ']']);
        ServerName::try_from(host).ok()?;
        Some(Self { host: host.to_owned(), port, prefix: url.path().trim_end_matches('/').to_owned() })
    }

    /// Returns `HOST:PORT`.
    pub(crate) fn authority(&self) -> String {
        let Self { host, port, .. } = self;
        if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
    }
}

impl fmt::Display for Server {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "https://{}{}", self.authority(), self.prefix)
    }
}

/// The `proxy-url` of a kubeconfig.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Proxy {
    pub(crate) server: Server,
    /// `USER:PASSWORD`, percent-encoded.
    login: Option<String>,
}

impl Proxy {
    fn parse(url: &str) -> Option<Self> {
        let address = url.strip_prefix("http://").unwrap_or(url);
        let (login, address) = address.rsplit_once('@').map_or((None, address), |(login, rest)| (Some(login), rest));
        let login = login.map(str::to_owned);
        let is_http = !login.as_ref().is_some_and(|login| login.contains("://"));
        Server::with_scheme(address, "http", 80).filter(|_| is_http).map(|server| Self { server, login })
    }

    /// Returns the value of the header `Proxy-Authorization`.
    pub(crate) fn authorization(&self) -> Option<String> {
        let login: Vec<u8> = percent_encoding::percent_decode_str(self.login.as_ref()?).collect();
        Some(format!("Basic {}", BASE64_STANDARD.encode(login)))
    }

    fn url(&self) -> String {
        let login = self.login.as_ref().map(|login| format!("{login}@")).unwrap_or_default();
        format!("http://{login}{}", self.server.authority())
    }
}

/// The current context of a kubeconfig: an API server, its CAs, and the means to authenticate to it.
#[derive(Clone, PartialEq, Eq)]
pub struct Credentials {
    /// The address of the API server.
    pub server: Server,
    /// The CAs that may sign the API server's certificate.
    pub authorities: Vec<CertificateDer<'static>>,
    /// The client certificate and its key.
    pub identity: Option<Identity>,
    /// The bearer token.
    pub token: Option<String>,
    /// The name that the server's certificate must have, if that is not the host.
    pub(crate) server_name: Option<String>,
    /// The HTTP proxy through which the server is reached.
    pub(crate) proxy: Option<Proxy>,
    /// The node's way to the server. It is not part of a kubeconfig, and `authorities` replace its roots.
    pub(crate) uplink: Arc<Uplink>,
    /// The program that provides the token or the certificate, if there is neither.
    pub(crate) plugin: Option<Plugin>,
    /// The server of k3s or RKE2 that issues the node's certificates.
    pub(crate) supervisor: Option<Server>,
    /// Whether any server certificate is accepted. Only the first request of discovery sets this.
    pub(crate) unverified: bool,
}

impl Credentials {
    /// Returns credentials for anonymous requests.
    pub fn new(server: Server, authorities: Vec<CertificateDer<'static>>) -> Self {
        let (identity, token, server_name, proxy, uplink, plugin, supervisor) = Default::default();
        Self { server, authorities, identity, token, server_name, proxy, uplink, plugin, supervisor, unverified: false }
    }

    pub(crate) fn via(self, uplink: &Uplink) -> Self {
        Self { uplink: Arc::new(uplink.trusting(None)), ..self }
    }

    /// Reads a kubeconfig and the files that it names.
    pub fn read(kubeconfig: &Path) -> Result<Self, Error> {
        let invalid = |cause: String| Error::Invalid(format!("{}: {cause}", kubeconfig.display()));
        Self::parse(&read_file(kubeconfig).map_err(|error| invalid(error.to_string()))?, kubeconfig)
    }

    /// Parses the content of the kubeconfig at `path`.
    pub(crate) fn parse(bytes: &[u8], path: &Path) -> Result<Self, Error> {
        Self::parse_context(bytes, path, None)
    }

    /// Like [`parse`](Self::parse), for the named context if there is a name.
    pub(crate) fn parse_context(bytes: &[u8], path: &Path, context: Option<&str>) -> Result<Self, Error> {
        let parsed = document(bytes).and_then(|file| Self::from_json(&file, path.parent().unwrap_or(path), context));
        parsed.map_err(|cause| Error::Invalid(format!("{}: {cause}", path.display())))
    }

    fn from_json(file: &Value, dir: &Path, context: Option<&str>) -> Result<Self, String> {
        let context = entry(file, "context", context.or(text(file, "current-context")))?;
        let cluster = entry(file, "cluster", text(context, "cluster"))?;
        let user = entry(file, "user", text(context, "user"))?;
        let server = Server::parse(text(cluster, "server").unwrap_or_default()).map_err(|error| error.to_string())?;
        let authorities = embedded_or_file(cluster, "certificate-authority", dir)?
            .ok_or("the cluster has no CA, and Husk always verifies the API server; set certificate-authority-data")?;
        let mut credentials = Self::new(server, parse_authorities(&authorities)?);
        credentials.server_name = text(cluster, "tls-server-name").map(str::to_owned);
        if let Some(url) = text(cluster, "proxy-url") {
            let unsupported = "proxy-url is not supported in this form; write it like http://proxy.example:3128";
            credentials.proxy = Some(Proxy::parse(url).ok_or(unsupported)?);
        }
        let supervisor = items(&cluster["extensions"]).iter().find(|extension| extension["name"] == SUPERVISOR);
        credentials.supervisor = supervisor.and_then(|it| Server::parse(text(&it["extension"], "url")?).ok());
        credentials.identity =
            match (embedded_or_file(user, "client-certificate", dir)?, embedded_or_file(user, "client-key", dir)?) {
                (Some(chain), Some(key)) => Some(Identity::from_pem(&chain, &key).map_err(|error| error.to_string())?),
                (None, None) => None,
                _ => return Err("the user has only one of client-certificate and client-key; set both".into()),
            };
        credentials.token = match text(user, "tokenFile") {
            Some(name) => {
                let token = decode_pasted(&named_file("tokenFile", name, dir)?);
                Some(token.map_err(|error| format!("tokenFile: {name} {error}"))?.trim().to_owned())
            }
            None => text(user, "token").map(|token| token.trim().to_owned()),
        };
        match &credentials.token {
            Some(token) if token.is_empty() || !token.bytes().all(|byte| byte.is_ascii_graphic()) => {
                Err("the token is empty or contains spaces or special characters; copy it again".into())
            }
            None if credentials.identity.is_none() && user["exec"].is_object() => {
                let cluster = json!({"server": cluster["server"], "certificate-authority-data": BASE64_STANDARD.encode(authorities)});
                Ok(Self { plugin: Some(Plugin::new(&user["exec"], cluster, dir)?), ..credentials })
            }
            None if credentials.identity.is_none() => {
                Err("the user has neither a client certificate nor a token nor an exec plugin; set one of them".into())
            }
            _ => Ok(credentials),
        }
    }

    /// Returns the CAs as trust anchors.
    pub fn roots(&self) -> Result<RootCertStore, Error> {
        let mut roots = RootCertStore::empty();
        match roots.add_parsable_certificates(self.authorities.iter().cloned()) {
            (0, _) => Err(Error::Invalid("the cluster's CA is not a valid X.509 certificate".into())),
            _ => Ok(roots),
        }
    }

    /// Returns whether both credentials trust a common CA.
    pub fn is_same_cluster(&self, other: &Self) -> bool {
        self.authorities.iter().any(|authority| other.authorities.contains(authority))
    }

    /// Returns a kubeconfig that refers to no other file, so that one write replaces all of it.
    pub fn to_kubeconfig(&self) -> String {
        let authorities: String = self.authorities.iter().map(|der| pem("CERTIFICATE", der)).collect();
        let mut cluster = json!({"server": self.server.to_string()});
        cluster["certificate-authority-data"] = BASE64_STANDARD.encode(authorities).into();
        if let Some(name) = &self.server_name {
            cluster["tls-server-name"] = name.as_str().into();
        }
        if let Some(proxy) = &self.proxy {
            cluster["proxy-url"] = proxy.url().into();
        }
        if let Some(supervisor) = &self.supervisor {
            cluster["extensions"] = json!([{"name": SUPERVISOR, "extension": {"url": supervisor.to_string()}}]);
        }
        let mut user = json!({});
        if let Some(identity) = &self.identity {
            user["client-certificate-data"] = BASE64_STANDARD.encode(identity.chain_pem()).into();
            user["client-key-data"] = BASE64_STANDARD.encode(identity.key_pem()).into();
        }
        if let Some(token) = &self.token {
            user["token"] = token.as_str().into();
        }
        let file = json!({
            "apiVersion": "v1", "kind": "Config", "current-context": OWN_CONTEXT,
            "clusters": [{"name": OWN_CONTEXT, "cluster": cluster}],
            "users": [{"name": OWN_CONTEXT, "user": user}],
            "contexts": [{"name": OWN_CONTEXT, "context": {"cluster": OWN_CONTEXT, "user": OWN_CONTEXT}}],
        });
        format!("{file}\n")
    }
}

impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "credentials for {}", self.server)
    }
}

/// Reads a context of a kubeconfig, or else the current one.
pub fn read_context(kubeconfig: &Path, context: Option<&str>) -> Result<Credentials, Error> {
    let bytes = read_file(kubeconfig).map_err(|error| Error::Invalid(format!("{}: {error}", kubeconfig.display())))?;
    Credentials::parse_context(&bytes, kubeconfig, context)
}

/// Parses YAML or JSON. A name or a token such as `0042` keeps its text.
pub(crate) fn document(bytes: &[u8]) -> Result<Value, String> {
    // A comment may be in another encoding, such as Latin-1.
    let text = husk_api::decode_text(bytes).map_err(|error| format!("not a valid kubeconfig: it {error}"))?;
    if text.trim().is_empty() {
        return Err("the file is empty; copy it again".into());
    }
    match husk_api::text_json_of_yaml(&text) {
        Ok(file) if file.value.is_object() => Ok(file.value),
        Ok(_) => Err("not a valid kubeconfig: expected a YAML mapping".into()),
        Err(problem) => Err(match problem.line {
            Some(line) => format!("not a valid kubeconfig: line {line}: {}", problem.message),
            None => format!("not a valid kubeconfig: {}", problem.message),
        }),
    }
}

/// Parses a PEM bundle of CA certificates.
pub(crate) fn parse_authorities(bundle: &[u8]) -> Result<Vec<CertificateDer<'static>>, String> {
    let all: Vec<_> = CertificateDer::pem_slice_iter(normalize(bundle).as_bytes()).map_while(Result::ok).collect();
    match RootCertStore::empty().add_parsable_certificates(all.iter().cloned()) {
        (0, _) => Err("certificate-authority: expected X.509 certificates in PEM".into()),
        _ => Ok(all),
    }
}

/// Returns the context, cluster or user called `name`, or the only one if there is no name.
fn entry<'a>(file: &'a Value, kind: &str, name: Option<&str>) -> Result<&'a Value, String> {
    let all = file[format!("{kind}s").as_str()].as_array().map_or(&[][..], Vec::as_slice);
    match (name, all) {
        (Some(name), _) => {
            let found = all.iter().find(|entry| entry["name"] == name);
            found.map(|entry| &entry[kind]).ok_or_else(|| format!("{kind} {name:?} is not in the list `{kind}s`"))
        }
        (None, [only]) => Ok(&only[kind]),
        (None, []) if kind != "cluster" => Ok(&Value::Null),
        (None, _) => Err(format!("no {kind} is selected; set current-context to a context that names one")),
    }
}

fn text<'a>(object: &'a Value, field: &str) -> Option<&'a str> {
    object[field].as_str().filter(|text| !text.is_empty())
}

/// Returns the content of `FIELD-data`, or else of the file that `FIELD` names.
pub(crate) fn embedded_or_file(object: &Value, field: &str, dir: &Path) -> Result<Option<Vec<u8>>, String> {
    match text(object, &format!("{field}-data")) {
        Some(data) => {
            let decoded = BASE64_STANDARD.decode(data.split_whitespace().collect::<String>());
            decoded.map(Some).map_err(|_| format!("{field}-data is not valid base64"))
        }
        None => text(object, field).map(|name| named_file(field, name, dir)).transpose(),
    }
}

fn named_file(field: &str, name: &str, dir: &Path) -> Result<Vec<u8>, String> {
    let path = dir.join(name);
    read_file(&path).map_err(|error| format!("{field}: {}: {error}", path.display()))
}
