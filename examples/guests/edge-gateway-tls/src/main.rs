//! `edge-gateway` with TLS, from rustls and ring.
//!
//! It is a separate module because ring needs a C compiler and more than doubles the size.

#![forbid(unsafe_code)]

use std::fmt::Display;
use std::net::TcpStream;
use std::path::Path;
use std::sync::Arc;

use edge_gateway::{TlsFiles, Transport};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};

fn main() {
    edge_gateway::main(Some(start_tls))
}

/// Wraps a connection in TLS. The handshake runs during the first reads and writes.
fn start_tls(socket: TcpStream, host: &str, files: &TlsFiles) -> Result<Box<dyn Transport>, String> {
    let name = ServerName::try_from(host.to_owned()).map_err(|error| format!("{host}: {error}"))?;
    // The files are read for each connection, so that an updated Secret applies without a restart.
    let connection = ClientConnection::new(Arc::new(config(files)?), name).map_err(|error| error.to_string())?;
    Ok(Box::new(StreamOwned::new(connection, socket)))
}

fn config(files: &TlsFiles) -> Result<ClientConfig, String> {
    let mut roots = RootCertStore::empty();
    for certificate in certificates(&files.ca)? {
        roots.add(certificate).map_err(|error| invalid(&files.ca, error))?;
    }
    #[allow(deprecated, reason = "rustls deprecates ring only because it has no post-quantum key exchange")]
    let provider = rustls::crypto::ring::default_provider();
    let builder = ClientConfig::builder_with_provider(Arc::new(provider))
        .with_safe_default_protocol_versions()
        .map_err(|error| error.to_string())?
        .with_root_certificates(roots);
    let Some((chain, key)) = &files.identity else { return Ok(builder.with_no_client_auth()) };
    let private_key = PrivateKeyDer::from_pem_file(key).map_err(|error| invalid(key, error))?;
    builder.with_client_auth_cert(certificates(chain)?, private_key).map_err(|error| invalid(key, error))
}

fn certificates(file: &Path) -> Result<Vec<CertificateDer<'static>>, String> {
    match CertificateDer::pem_file_iter(file).and_then(Iterator::collect::<Result<Vec<_>, _>>) {
        Ok(certificates) if certificates.is_empty() => Err(invalid(file, "no certificate found; use the PEM format")),
        result => result.map_err(|error| invalid(file, error)),
    }
}

fn invalid(file: &Path, error: impl Display) -> String {
    format!("{}: {error}", file.display())
}
