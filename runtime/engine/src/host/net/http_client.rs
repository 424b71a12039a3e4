//! The node's settings for outgoing connections: root certificates and proxies.

use std::path::PathBuf;
use std::sync::Arc;

use husk_util::proxy::{ProxyRules, ProxySource};
use tokio::sync::OnceCell;
use tokio_rustls::rustls::pki_types::CertificateDer;
use tokio_rustls::rustls::pki_types::pem::PemObject as _;
use tokio_rustls::rustls::{ClientConfig, RootCertStore};

use super::tls::client_config;
use super::{HttpClientConfig, Proxies};

/// The client for outgoing `wasi:http` requests. Clones share the root certificates, which are loaded on first use.
#[derive(Clone, Debug)]
pub struct HttpClient(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    ca_files: Vec<PathBuf>,
    proxies: ProxyRules,
    tls: OnceCell<Arc<ClientConfig>>,
}

impl HttpClient {
    /// Creates the client.
    pub fn new(config: HttpClientConfig) -> Self {
        Self(Arc::new(Shared {
            proxies: proxy_rules(&config.proxies),
            ca_files: config.ca_files,
            tls: OnceCell::new(),
        }))
    }

    /// Returns the node's proxies.
    pub(crate) fn proxies(&self) -> &ProxyRules {
        &self.0.proxies
    }

    /// Returns the settings that trust the node's root certificates. The error is a message for an event.
    pub(crate) async fn tls_config(&self) -> Result<Arc<ClientConfig>, String> {
        let load = || async {
            let ca_files = self.0.ca_files.clone();
            let loaded = husk_util::task::spawn_blocking(move || load_tls_config(&ca_files)).await;
            loaded.unwrap_or_else(|error| Err(error.to_string()))
        };
        // A failure is not remembered, so that a repaired file takes effect without a restart.
        self.0.tls.get_or_try_init(load).await.cloned()
    }
}

pub(crate) fn proxy_rules(proxies: &Proxies) -> ProxyRules {
    ProxyRules::new(&proxies.http, &proxies.https, &proxies.no_proxy, ProxySource::Environment)
}

/// Loads the system's root certificates and those in `ca_files`. The error is a message for an event.
fn load_tls_config(ca_files: &[PathBuf]) -> Result<Arc<ClientConfig>, String> {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
    for path in ca_files {
        let text = std::fs::read(path).map(|bytes| husk_util::pem::normalize(&bytes));
        let read = text.map_err(|error| error.to_string()).and_then(|text| {
            CertificateDer::pem_slice_iter(text.as_bytes())
                .collect::<Result<Vec<_>, _>>()
                .map_err(|error| error.to_string())
        });
        let cause = match read.map(|certificates| roots.add_parsable_certificates(certificates)) {
            Ok((0, _)) => "it contains no certificate".to_owned(),
            Ok(_) => continue,
            Err(error) => error,
        };
        return Err(format!("cannot use {} of husk.network.caFiles: {cause}; provide a PEM file", path.display()));
    }
    if roots.is_empty() {
        return Err("the node has no root certificates; install ca-certificates, or set husk.network.caFiles".into());
    }
    let mut config = client_config(roots)?;
    config.alpn_protocols = vec![b"http/1.1".to_vec()];
    Ok(Arc::new(config))
}
