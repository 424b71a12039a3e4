//! Credentials for network access: the node's TLS certificate and the bearer tokens that it accepts.
//!
//! Clients use tokens because client certificates have validity periods, and a node that has lost its clock would
//! reject them all.

use std::net::{IpAddr, Ipv4Addr};
use std::path::Path;
use std::sync::Arc;
use std::{fmt, io};

use husk_util::tls::crypto_provider;
use sha2::{Digest as _, Sha256};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::pki_types::pem::PemObject as _;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio_rustls::rustls::server::{ClientHello, ResolvesServerCert};
use tokio_rustls::rustls::sign::CertifiedKey;
use tokio_rustls::rustls::{self, ServerConfig};

use crate::access::authority::{Authority, SERVICE_NAMES};
use crate::access::token_file::TokenFile;

/// The ALPN name of HTTP/2.
pub(super) const HTTP2: &[u8] = b"h2";

/// The contents of a credentials directory.
pub struct Credentials {
    pub(crate) tls: TlsAcceptor,
    /// Whether these are the credentials of the listener behind the Service `kubernetes`.
    pub(crate) is_for_pods: bool,
    certificate: Arc<CertifiedKey>,
    /// The tokens that the listener accepts besides those of service accounts.
    pub(crate) tokens: Option<TokenFile>,
    /// The digest of an administrator's token that exists only in memory.
    pub(crate) local_token: Option<String>,
}

/// Selects a listener's certificate by the server name that the client requests.
#[derive(Debug)]
struct Certificates {
    own: Arc<CertifiedKey>,
    /// The certificate for names other than those of the Service `kubernetes`.
    for_other_names: Option<Arc<CertifiedKey>>,
}

impl ResolvesServerCert for Certificates {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let is_other_name =
            hello.server_name().is_some_and(|name| !SERVICE_NAMES.contains(&name.trim_end_matches('.')));
        Some(self.for_other_names.as_ref().filter(|_| is_other_name).unwrap_or(&self.own).clone())
    }
}

impl Credentials {
    /// Name of the PEM file with the node's certificate chain.
    pub const CERTIFICATE: &str = "tls.crt";
    /// Name of the PEM file with the private key.
    pub const KEY: &str = "tls.key";
    /// Name of the [`TokenFile`]. It holds only [digests](Self::digest), so the tokens cannot be recovered from a
    /// stolen node.
    pub const TOKENS: &str = "tokens";

    /// Loads the credentials from a directory.
    ///
    /// # Errors
    /// Returns an error that names the file if one is missing or malformed.
    pub fn read(dir: &Path) -> io::Result<Self> {
        const MAX_PEM_BYTES: u64 = 1 << 20;

        let file_error =
            |file: &str, error: &dyn fmt::Display| io::Error::other(format!("{}: {error}", dir.join(file).display()));
        let read = |file: &str| {
            let path = dir.join(file);
            husk_util::spare::fallback(&path, husk_util::read_file_limited(&path, MAX_PEM_BYTES))
                .map(|bytes| husk_util::pem::normalize(&bytes).into_bytes())
                .map_err(|error| file_error(file, &error))
        };
        let chain: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(&read(Self::CERTIFICATE)?).collect();
        let chain = chain.ok().filter(|chain| !chain.is_empty());
        let chain = chain.ok_or_else(|| file_error(Self::CERTIFICATE, &"no certificate in PEM"))?;
        let key =
            PrivateKeyDer::from_pem_slice(&read(Self::KEY)?).map_err(|_| file_error(Self::KEY, &"no key in PEM"))?;
        let credentials = Self::new(chain, key, None).map_err(|error| file_error(Self::KEY, &error))?;
        let tokens = TokenFile::new(&dir.join(Self::TOKENS));
        tokens.list()?;
        Ok(Self { tokens: Some(tokens), ..credentials })
    }

    /// Creates the credentials for the Service `kubernetes` at the given cluster IPs.
    ///
    /// The tokens of `remote` are accepted too, and its certificate is presented under other server names, so that a
    /// kubeconfig for remote access also works in a pod.
    pub(crate) fn for_pods(authority: &Authority, addresses: &[IpAddr], remote: Option<&Self>) -> io::Result<Self> {
        let (certificate, key) = authority.serving_certificate(addresses).map_err(io::Error::other)?;
        let for_other_names = remote.map(|remote| remote.certificate.clone());
        let credentials = Self::new(vec![certificate], key, for_other_names).map_err(io::Error::other)?;
        Ok(Self { is_for_pods: true, tokens: remote.and_then(|remote| remote.tokens.clone()), ..credentials })
    }

    /// Creates the credentials of a loopback listener that accepts `token` as an administrator's.
    pub(crate) fn for_local_access(authority: &Authority, token: &str) -> io::Result<Self> {
        let credentials = Self::for_pods(authority, &[Ipv4Addr::LOCALHOST.into()], None)?;
        Ok(Self { is_for_pods: false, local_token: Some(Self::digest(token)), ..credentials })
    }

    fn new(
        chain: Vec<CertificateDer<'static>>,
        key: PrivateKeyDer<'static>,
        for_other_names: Option<Arc<CertifiedKey>>,
    ) -> Result<Self, rustls::Error> {
        let provider = Arc::new(crypto_provider());
        let certificate = Arc::new(CertifiedKey::from_der(chain, key, &provider)?);
        let mut config = ServerConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()?
            .with_no_client_auth()
            .with_cert_resolver(Arc::new(Certificates { own: certificate.clone(), for_other_names }));
        config.alpn_protocols = [HTTP2, b"http/1.1", b"http/1.0"].map(<[u8]>::to_vec).into();
        Ok(Self { tls: Arc::new(config).into(), is_for_pods: false, certificate, tokens: None, local_token: None })
    }

    /// Returns the stored form of a token: its SHA-256 digest in hexadecimal. Only digests are compared, so timing
    /// reveals nothing about the tokens.
    pub fn digest(token: &str) -> String {
        format!("{:x}", Sha256::digest(token))
    }
}

impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Credentials").finish_non_exhaustive()
    }
}
