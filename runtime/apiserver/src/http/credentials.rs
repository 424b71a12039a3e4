//! Credentials for network access: the node's TLS certificate and the bearer tokens that it accepts.
//!
//! Clients use tokens because client certificates have validity periods, and a node that has lost its clock would
//! reject them all.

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

/// The contents of a credentials directory.
pub struct Credentials {
    pub(crate) tls: TlsAcceptor,
    digests: Vec<String>,
}

impl Credentials {
    /// Name of the PEM file with the node's certificate chain.
    pub const CERTIFICATE: &str = "tls.crt";
    /// Name of the PEM file with the private key.
    pub const KEY: &str = "tls.key";
    /// Name of the file with one line per token: its [digest](Self::digest) and its owner. The tokens cannot be
    /// recovered from a stolen node.
    pub const TOKENS: &str = "tokens";

    /// Loads the credentials from a directory.
    ///
    /// # Errors
    /// Returns an error that names the file if one is missing or malformed.
    pub fn read(dir: &Path) -> io::Result<Self> {
        let file_error =
            |file: &str, error: &dyn fmt::Display| io::Error::other(format!("{}: {error}", dir.join(file).display()));
        let read = |file: &str| fs::read_to_string(dir.join(file)).map_err(|error| file_error(file, &error));
        let chain: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(read(Self::CERTIFICATE)?.as_bytes()).collect();
        let chain = chain.ok().filter(|chain| !chain.is_empty());
        let chain = chain.ok_or_else(|| file_error(Self::CERTIFICATE, &"no certificate in PEM"))?;
        let key = PrivateKeyDer::from_pem_slice(read(Self::KEY)?.as_bytes())
            .map_err(|_| file_error(Self::KEY, &"no key in PEM"))?;
        let config = ServerConfig::builder_with_provider(Arc::new(ring::default_provider()))
            .with_safe_default_protocol_versions()
            .and_then(|builder| builder.with_no_client_auth().with_single_cert(chain, key))
            .map_err(|error| file_error(Self::KEY, &error))?;
        let digests =
            read(Self::TOKENS)?.lines().filter_map(|line| line.split_whitespace().next().map(str::to_owned)).collect();
        Ok(Self { tls: Arc::new(config).into(), digests })
    }

    /// Returns the stored form of a token: its SHA-256 digest in hexadecimal.
    pub fn digest(token: &str) -> String {
        format!("{:x}", Sha256::digest(token))
    }

    /// Returns whether a request has a valid bearer token. Only digests are compared, so timing reveals nothing about
    /// the tokens.
    pub(crate) fn is_authorized(&self, headers: &HeaderMap) -> bool {
        let token = headers.get(AUTHORIZATION).and_then(|value| value.to_str().ok()?.strip_prefix("Bearer "));
        token.is_some_and(|token| self.digests.contains(&Self::digest(token)))
    }
}

impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Credentials").finish_non_exhaustive()
    }
}
