//! The tasks that make a board a node of its gateway's cluster.

use std::path::Path;
use std::time::Duration;

use husk_api::k8s::Taint;
use husk_apiserver::Api;
use husk_apiserver::preparation::Preparer;
use husk_cluster::{
    CertificateManager, JoinConfig, Membership, Replicator, follow_authorities, follow_gateway, serve_kubelet_api,
    set_preparer,
};
use husk_mcu_node::Handle;
use tokio::sync::watch;

use super::Gateway;
use crate::ClusterConfig;
use crate::config::microcontrollers::MicrocontrollerEntry;
use crate::tasks::{Tasks, named};

/// The label and the taint of every board. The taint keeps away the pods that are meant for Linux nodes.
const MICROCONTROLLER: &str = "husk.dev/microcontroller";
/// The label with the name of a board's gateway.
const GATEWAY: &str = "husk.dev/gateway";
const MAX_LABEL: usize = 63;
/// Port of the kubelet API of the first board.
const FIRST_PORT: u16 = 10_300;
/// Time for which a silent board keeps its lease, so that the cluster learns the cause.
const FAREWELL: Duration = Duration::from_secs(10);

/// A board with its API.
pub(super) struct Member<'a> {
    pub(super) entry: &'a MicrocontrollerEntry,
    pub(super) position: u16,
    pub(super) dir: &'a Path,
    pub(super) api: &'a Api,
    pub(super) handle: &'a Handle,
    pub(super) preparer: &'a Preparer,
}

impl Member<'_> {
    pub(super) fn start(
        &self,
        gateway: &Gateway,
        own: &(ClusterConfig, watch::Receiver<Membership>),
        tasks: &mut Tasks,
    ) {
        let name = &self.entry.name;
        let config = self.config(&own.0, gateway.node.node_name());
        let manager = CertificateManager::new(config.join.clone());
        let (client, membership) = (manager.client(), manager.membership());
        let (endpoint_sender, endpoint) = watch::channel(None);

        tasks.spawn(named("the certificate", manager.run()));
        tasks.spawn(named("the membership", follow_gateway(config.join.clone(), own.0.join.clone(), own.1.clone())));
        tasks.spawn(named("the CAs", follow_authorities(config.join.clone(), client.clone())));
        let kubelet_api =
            serve_kubelet_api(config.kubelet_api_config(name), client.clone(), self.api.clone(), endpoint_sender);
        tasks.spawn(named("the kubelet API", kubelet_api));

        let replica_config = config.replica_config(name, gateway.gates);
        let registry = self.api.registry().clone();
        let preparer = self.preparer.clone();
        let mut firmware = self.handle.firmware();
        tasks.spawn(named("the replication", async move {
            while firmware.wait_for(Option::is_some).await.is_ok() {
                // The gateway's own replication provides the Services.
                let services = watch::Sender::default();
                let mut replicator = Replicator::new(
                    replica_config.clone(),
                    client.clone(),
                    registry.clone(),
                    endpoint.clone(),
                    services,
                );
                set_preparer(&mut replicator, &preparer);

                let silence = async {
                    while firmware.wait_for(Option::is_none).await.is_ok() {
                        if tokio::time::timeout(FAREWELL, firmware.wait_for(Option::is_some)).await.is_err() {
                            break;
                        }
                    }
                };
                tokio::select! {
                    () = replicator.run(membership.clone()) => {}
                    () = silence => {}
                }
            }
        }));
    }

    /// Returns the gateway's settings, with those changed that belong to one node.
    fn config(&self, gateway: &ClusterConfig, gateway_name: &str) -> ClusterConfig {
        let mut settings = gateway.settings.clone();
        let label: String = gateway_name.chars().take(MAX_LABEL).collect();
        let own = [(MICROCONTROLLER, "true"), (GATEWAY, label.trim_end_matches(['-', '.']))];
        settings.node_labels = own.map(|(key, value)| (key.to_owned(), value.to_owned())).into();
        settings.node_labels.extend(self.entry.labels.clone());

        let taint = |(key, value): (&str, &str)| Taint {
            key: key.to_owned(),
            value: Some(value.to_owned()),
            effect: "NoSchedule".to_owned(),
            ..Taint::default()
        };
        settings.register_with_taints =
            Some([("husk.dev/runtime", "wasm"), (MICROCONTROLLER, "true")].map(taint).into());
        settings.provider_id = None;

        let listens = settings.relay.is_none() || settings.port.is_some() || settings.address.is_some();
        settings.port = self.entry.kubelet_port.or(listens.then_some(FIRST_PORT + self.position));

        let mut join = JoinConfig::new(&self.entry.name, self.dir);
        join.rotate = gateway.join.rotate;
        ClusterConfig::new(join, settings).with_uplink(gateway.join.uplink.clone())
    }
}
