//! `serverTLSBootstrap`: a serving certificate from the cluster, for the addresses that the Node reports.

use std::net::IpAddr;
use std::time::Duration;

use husk_api::view;
use husk_apiserver::{Api, NODES, Page};
use husk_util::{idle, supervise};
use tokio::sync::watch;

use super::{KubeletApiConfig, KubeletEndpoint};
use crate::addresses::detected_addresses;
use crate::inbound::tls::ServingCertificate;
use crate::{Client, Identity, maintain_serving_certificate};

/// Delay before the node's own Node is read again after a failure.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Keeps `certificate` signed by the cluster. Never returns.
pub(super) async fn run(
    config: &KubeletApiConfig,
    client: &Client,
    api: &Api,
    endpoint: watch::Receiver<Option<KubeletEndpoint>>,
    certificate: &ServingCertificate,
) {
    let (names, name_updates) = watch::channel(Vec::new());
    let (identity, identities) = watch::channel(None::<Identity>);
    let follow = || async {
        let mut endpoint = endpoint.clone();
        let mut identities = identities.clone();
        let mut connections = client.connections();
        loop {
            let nodes = api.objects().list(&NODES.scope(None)).await.unwrap_or_default();
            let addresses = addresses(config, *endpoint.borrow_and_update(), &nodes, client.local_address());
            if !addresses.is_empty() {
                let new: Vec<_> = addresses.iter().map(IpAddr::to_string).chain([config.node_name.clone()]).collect();
                names.send_if_modified(|current| std::mem::replace(current, new.clone()) != new);
            }
            if let Some(identity) = &*identities.borrow_and_update() {
                certificate.replace(identity);
            }
            tokio::select! {
                Ok(()) = endpoint.changed() => {}
                Ok(()) = identities.changed() => {}
                Ok(()) = connections.changed() => {}
                () = idle(node_change(api, nodes.revision)) => {}
            }
        }
    };
    let (dir, node_name) = (config.dir.clone(), config.node_name.clone());
    tokio::join!(
        supervise("cluster-serving-names", follow),
        maintain_serving_certificate(client.clone(), dir, node_name, name_updates, identity)
    );
}

/// Waits until the node's own Node may have changed since `revision`.
async fn node_change(api: &Api, revision: u64) {
    let change = async { api.objects().watch(NODES.scope(None), revision)?.next_key().await };
    if change.await.is_err() {
        tokio::time::sleep(RETRY_DELAY).await;
    }
}

/// Returns the addresses at which the cluster reaches the node. `nodes` are those of the local API, and
/// `source` is the address from which the node connects to the API server.
fn addresses(
    config: &KubeletApiConfig,
    endpoint: Option<KubeletEndpoint>,
    nodes: &Page,
    source: Option<IpAddr>,
) -> Vec<IpAddr> {
    match endpoint {
        None => Vec::new(),
        Some(KubeletEndpoint { relay_address: Some(address), .. }) => vec![address],
        Some(_) if !config.node_ip.is_empty() => config.node_ip.clone(),
        Some(_) if let Some(bound) = config.address.filter(|address| !address.is_unspecified()) => vec![bound],
        Some(_) => {
            let node = nodes
                .items
                .iter()
                .map(|node| view::Node::new(node))
                .find(|node| node.meta().name() == config.node_name);
            node.map(|node| detected_addresses(node.status(), source)).unwrap_or_default()
        }
    }
}
