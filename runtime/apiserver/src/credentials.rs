//! Who a device is to the network, and whom it lets in: a certificate, and bearer tokens.
//!
//! Tokens and not certificates of clients, because those have dates, and a board that has lost its clock would let nobody in.

use std::path::Path;
use std::sync::Arc;
use std::{fmt, fs, io};

use hyper::HeaderMap;
use hyper::header::AUTHORIZATION;
use sha2::{Digest as _, Sha256};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::ServerConfig;
use tokio_rustls::rustls::crypto::ring;
use tokio_rustls::rustls::pki_types::pem::PemObject as _;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};

/// What a folder of credentials has.
pub struct Credentials {
    pub(crate) tls: TlsAcceptor,
    digests: Vec<String>,
}

impl Credentials {
    /// The file with the device's certificate and those above it, in PEM.
    pub const CERTIFICATE: &str = "tls.crt";
    /// The file with its key, in PEM.
    pub const KEY: &str = "tls.key";
    /// The file with a line for each token: its [digest](Self::digest), and whose it is. Who steals a device learns no token from it.
    pub const TOKENS: &str = "tokens";

    /// Reads a folder.
    ///
    /// # Errors
    /// A file is missing or isn't what it should be; the message names it.
    pub fn read(folder: &Path) -> io::Result<Self> {
        let wrong = |file: &str, error: &dyn fmt::Display| {
            io::Error::other(format!("{}: {error}", folder.join(file).display()))
        };
        let read = |file: &str| fs::read_to_string(folder.join(file)).map_err(|error| wrong(file, &error));
        let chain: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(read(Self::CERTIFICATE)?.as_bytes()).collect();
        let chain = chain.ok().filter(|chain| !chain.is_empty());
        let chain = chain.ok_or_else(|| wrong(Self::CERTIFICATE, &"no certificate in PEM"))?;
        let key = PrivateKeyDer::from_pem_slice(read(Self::KEY)?.as_bytes())
            .map_err(|_| wrong(Self::KEY, &"no key in PEM"))?;
        let config = ServerConfig::builder_with_provider(Arc::new(ring::default_provider()))
            .with_safe_default_protocol_versions()
            .and_then(|builder| builder.with_no_client_auth().with_single_cert(chain, key))
            .map_err(|error| wrong(Self::KEY, &error))?;
        let digests =
            read(Self::TOKENS)?.lines().filter_map(|line| line.split_whitespace().next().map(str::to_owned)).collect();
        Ok(Self { tls: Arc::new(config).into(), digests })
    }

    /// What a device keeps of a token: its SHA-256 in hexadecimal digits.
    pub fn digest(token: &str) -> String {
        format!("{:x}", Sha256::digest(token))
    }

    /// Whether a request has a token. How long digests take to compare says nothing of the tokens.
    pub(crate) fn admit(&self, headers: &HeaderMap) -> bool {
        let token = headers.get(AUTHORIZATION).and_then(|value| value.to_str().ok()?.strip_prefix("Bearer "));
        token.is_some_and(|token| self.digests.contains(&Self::digest(token)))
    }
}

impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Credentials").finish_non_exhaustive()
    }
}
