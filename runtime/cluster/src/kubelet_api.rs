//! The node's HTTPS endpoint, which the cluster calls for logs, exec, attach, port forwarding and metrics.
//!
//! `husk-apiserver` handles the requests. This module adds the connections, direct or through a relay, TLS and access
//! control.

mod access;
mod bootstrap;
mod cache;
mod linger;
mod listener;
mod server;
mod tunnel;

use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use husk_apiserver::Api;
use husk_util::{idle, supervise};
use serde_json::Value;
use tokio::sync::watch;

use self::server::Server;
use crate::backoff::pause;
use crate::inbound::tls::ServingCertificate;
use crate::{Backoff, Client, Credentials};

/// The entries of a Node's `status.declaredFeatures` that [`serve_kubelet_api`] implements.
pub const KUBELET_API_FEATURES: &[&str] = &["ExtendWebSocketsToKubelet"];

/// The settings of [`serve_kubelet_api`].
#[derive(Clone, Debug)]
pub struct KubeletApiConfig {
    /// Name of the Node, for which callers must be authorized.
    pub node_name: String,
    /// Directory in which a serving certificate from the cluster is stored.
    pub dir: PathBuf,
    /// Selects the pods that the cluster may reach. It must exclude pods that were created through the local API.
    pub is_visible: fn(&Value) -> bool,
    /// Address to listen on. The default is all addresses.
    pub address: Option<IpAddr>,
    /// Port to listen on. The default is 10250, or a free port if that one is in use. With a relay, the node listens
    /// only if the address or the port is set.
    pub port: Option<u16>,
    /// The node's addresses, for its serving certificate. The default is those of the Node in the local API.
    pub node_ip: Vec<IpAddr>,
    /// PEM file with the serving certificate. The default is a self-signed one.
    pub tls_cert_file: Option<PathBuf>,
    /// PEM file with the key of the serving certificate.
    pub tls_private_key_file: Option<PathBuf>,
    /// PEM file with the authorities of client certificates. The default is those of the node's kubeconfig.
    pub client_ca_file: Option<PathBuf>,
    /// Whether to request the serving certificate from the cluster, unless `tls_cert_file` is set.
    pub server_tls_bootstrap: bool,
    /// The relay to connect to, as `HOST:PORT`.
    pub relay: Option<String>,
    /// PEM file with the authorities of the relay's certificate. The default is those of the node's kubeconfig.
    pub relay_ca_file: Option<PathBuf>,
    /// Whether to check the tunnel less often, to save traffic.
    pub metered: bool,
}

impl KubeletApiConfig {
    /// Returns the default settings.
    pub fn new(node_name: &str, dir: &Path, is_visible: fn(&Value) -> bool) -> Self {
        Self {
            node_name: node_name.into(),
            dir: dir.into(),
            is_visible,
            address: None,
            port: None,
            node_ip: Vec::new(),
            tls_cert_file: None,
            tls_private_key_file: None,
            client_ca_file: None,
            server_tls_bootstrap: false,
            relay: None,
            relay_ca_file: None,
            metered: false,
        }
    }
}

/// The address and the port at which the cluster reaches the node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KubeletEndpoint {
    /// The address of the relay, if there is one. The Node must then report no other address, because the API server
    /// might prefer it and reach a different device.
    pub relay_address: Option<IpAddr>,
    /// The value of `status.daemonEndpoints.kubeletEndpoint.Port`.
    pub port: u16,
}

/// Serves the kubelet's endpoints whenever the node has credentials for a cluster. Never returns.
///
/// `endpoint` is `None` until the node can be reached. It keeps its value while the tunnel to a relay is down.
pub async fn serve_kubelet_api(
    config: KubeletApiConfig,
    client: Client,
    api: Api,
    endpoint: watch::Sender<Option<KubeletEndpoint>>,
) {
    let mut credentials = client.credentials();
    loop {
        // `client` keeps the channel open.
        let current = idle(credentials.wait_for(Option::is_some)).await.ok().and_then(|current| current.clone());
        let Some(current) = current else { return };
        let is_same_cluster = |new: &Arc<Credentials>| new.is_same_cluster(&current);
        tokio::select! {
            () = Box::pin(serve(&config, &client, &api, &endpoint)) => {}
            // The connections and the cached decisions of one cluster must not carry over to another.
            () = async { drop(credentials.wait_for(|new| !new.as_ref().is_some_and(is_same_cluster)).await) } => {}
        }
        endpoint.send_replace(None);
    }
}

async fn serve(
    config: &KubeletApiConfig,
    client: &Client,
    api: &Api,
    endpoint: &watch::Sender<Option<KubeletEndpoint>>,
) {
    let mut failures = FailureLog::default();
    let mut backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(60));
    let (server, certificate) = loop {
        match serving_certificate(config).and_then(|own| Ok((Server::new(config, client, api, own.clone())?, own))) {
            Ok(ready) => break ready,
            Err(message) => failures.report(format!("cannot serve logs and exec to the cluster: {message}")),
        }
        pause(backoff.next_delay()).await;
    };
    let publish = |new: KubeletEndpoint| {
        endpoint.send_if_modified(|current| current.replace(new) != Some(new));
    };
    tokio::join!(
        async {
            match &config.relay {
                None => supervise("kubelet-api", || listener::run(config, &server, &publish)).await,
                Some(_) if config.address.is_some() || config.port.is_some() => {
                    supervise("kubelet-api", || listener::run(config, &server, &|_| {})).await;
                }
                Some(_) => {}
            }
        },
        async {
            if let Some(relay) = &config.relay {
                supervise("cluster-tunnel", || Box::pin(tunnel::run(relay, config, client, &server, &publish))).await;
            }
        },
        async {
            // k3s always verifies the certificate, and issues it without an approval.
            let is_verified = client.credentials().borrow().as_ref().is_some_and(|own| own.supervisor.is_some());
            if (config.server_tls_bootstrap || is_verified) && config.tls_cert_file.is_none() {
                Box::pin(bootstrap::run(config, client, api, endpoint.subscribe(), &certificate)).await;
            }
        },
    );
}

/// Receives the endpoint at which the node has become reachable.
pub(crate) type Publish<'a> = &'a (dyn Fn(KubeletEndpoint) + Sync);

fn serving_certificate(config: &KubeletApiConfig) -> Result<Arc<ServingCertificate>, String> {
    match (&config.tls_cert_file, &config.tls_private_key_file) {
        (Some(certificate), Some(key)) => ServingCertificate::from_files(certificate, key),
        (None, None) => ServingCertificate::self_signed(&config.node_name),
        _ => Err("only one of tlsCertFile and tlsPrivateKeyFile is set; set both or neither".into()),
    }
}

/// Logs a recurring failure only when its message changes.
#[derive(Default)]
pub(crate) struct FailureLog(String);

impl FailureLog {
    pub(crate) fn report(&mut self, message: String) {
        if message != self.0 {
            tracing::warn!("{message}");
            self.0 = message;
        }
    }
}
