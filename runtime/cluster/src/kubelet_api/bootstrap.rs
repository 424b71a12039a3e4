//! `serverTLSBootstrap`: a serving certificate from the cluster, for the addresses that the Node reports.

use std::net::IpAddr;

use husk_apiserver::{Api, NODES, Page};
use tokio::sync::watch;

use super::tls::ServingCertificate;
use super::{KubeletApiConfig, KubeletEndpoint};
use crate::node::object::detected_addresses;
use crate::{Client, Identity, maintain_serving_certificate};

/// Keeps `certificate` signed by the cluster. Never returns.
pub(super) async fn run(
    config: &KubeletApiConfig,
    client: &Client,
    api: &Api,
    mut endpoint: watch::Receiver<Option<KubeletEndpoint>>,
    certificate: &ServingCertificate,
) {
    let (names, name_updates) = watch::channel(Vec::new());
    let (identity, mut identities) = watch::channel(None::<Identity>);
    let mut connections = client.connections();
    let follow = async {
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
            let node_change = async { api.objects().watch(NODES.scope(None), nodes.revision).ok()?.next().await.ok() };
            tokio::select! {
                Ok(()) = endpoint.changed() => {}
                Ok(()) = identities.changed() => {}
                Ok(()) = connections.changed() => {}
                Some(_) = node_change => {}
                else => break,
            }
        }
    };
    let (dir, node_name) = (config.dir.clone(), config.node_name.clone());
    tokio::join!(follow, maintain_serving_certificate(client.clone(), dir, node_name, name_updates, identity));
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
            let node = nodes.items.iter().find(|node| node["metadata"]["name"] == config.node_name.as_str());
            node.map(|node| detected_addresses(&node["status"], source)).unwrap_or_default()
        }
    }
}
