//! Settings of the replication.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use husk_api::Gates;
use husk_api::k8s::Taint;

/// Interval at which the lease is renewed, as by a kubelet.
const LEASE_INTERVAL: Duration = Duration::from_secs(10);
/// Interval on a metered link. It leaves time to replace a dead connection within the default grace period of 50 s.
const METERED_LEASE_INTERVAL: Duration = Duration::from_secs(30);
/// Interval at which an unchanged Node status is sent again, as by a kubelet.
const REPORT_INTERVAL: Duration = Duration::from_secs(300);

/// How the node presents itself to the cluster. Start from [`ReplicaConfig::new`].
#[derive(Clone, Debug)]
pub struct ReplicaConfig {
    /// Name of the Node.
    pub node_name: String,
    /// Labels of the Node, which take precedence over the default ones.
    pub node_labels: BTreeMap<String, String>,
    /// Taints with which the Node is created, or `None` for `husk.dev/runtime=wasm:NoSchedule`.
    pub register_with_taints: Option<Vec<Taint>>,
    /// Addresses of the Node. By default they are those that the agent has found.
    pub node_ip: Vec<IpAddr>,
    /// `spec.providerID` of the Node.
    pub provider_id: Option<String>,
    /// Whether the cluster reaches the node only through a relay, and therefore cannot route to its addresses.
    pub is_relayed: bool,
    /// Whether traffic is expensive, so that the node sends as little as it can.
    pub metered: bool,
    /// Interval at which the lease is renewed. The default depends on `metered`.
    pub lease_interval: Option<Duration>,
    /// Interval at which an unchanged Node status is sent again. On a metered link it is not, by default.
    pub node_status_report_frequency: Option<Duration>,
    /// Enabled feature gates, from which the declared features follow.
    pub gates: Gates,
}

impl ReplicaConfig {
    /// Returns the default settings for a node.
    pub fn new(node_name: &str) -> Self {
        Self {
            node_name: node_name.to_owned(),
            node_labels: BTreeMap::new(),
            register_with_taints: None,
            node_ip: Vec::new(),
            provider_id: None,
            is_relayed: false,
            metered: false,
            lease_interval: None,
            node_status_report_frequency: None,
            gates: Gates::default(),
        }
    }

    /// Returns whether the link is metered, by the setting or because a board is using such an interface.
    pub(crate) fn is_metered(&self) -> bool {
        self.metered || husk_util::has_metered_interface()
    }

    pub(crate) fn renewal_interval(&self) -> Duration {
        let configured = self.lease_interval.filter(|interval| !interval.is_zero());
        configured.unwrap_or(if self.is_metered() { METERED_LEASE_INTERVAL } else { LEASE_INTERVAL })
    }

    pub(crate) fn report_interval(&self) -> Option<Duration> {
        let configured = self.node_status_report_frequency.filter(|interval| !interval.is_zero());
        configured.or((!self.is_metered()).then_some(REPORT_INTERVAL))
    }
}
