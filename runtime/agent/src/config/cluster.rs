//! The settings of a node that joins a cluster: some of the kubelet's fields, and `husk.cluster`.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use husk_api::duration::ConfigDuration;
use husk_api::k8s::Taint;
use husk_core::names::{is_label_value, is_qualified_name};
use serde::Deserialize;

use super::Configuration;

/// The labels in Kubernetes' own domains that a node may set, in addition to two subdomains.
const NODE_LABELS: &str = "beta.kubernetes.io/arch beta.kubernetes.io/instance-type beta.kubernetes.io/os \
    failure-domain.beta.kubernetes.io/region failure-domain.beta.kubernetes.io/zone kubernetes.io/arch \
    kubernetes.io/hostname kubernetes.io/os topology.kubernetes.io/region topology.kubernetes.io/zone";

/// How the agent joins a cluster and presents itself to it.
#[derive(Clone, Debug, Default, PartialEq)]
#[non_exhaustive]
pub struct ClusterSettings {
    /// The kubeconfig with the node's credentials.
    pub kubeconfig: Option<PathBuf>,
    /// The kubeconfig or join command with which the node requests a certificate.
    pub bootstrap_kubeconfig: Option<PathBuf>,
    /// Whether the client certificate is rotated. The default is `true`.
    pub rotate_certificates: Option<bool>,
    /// Labels of the Node, which override the built-in ones.
    pub node_labels: BTreeMap<String, String>,
    /// The taints that the Node is created with, instead of the default one.
    pub register_with_taints: Option<Vec<Taint>>,
    /// The addresses that the Node reports. If there is none, the address is detected.
    pub node_ip: Vec<IpAddr>,
    /// The Node's `spec.providerID`.
    pub provider_id: Option<String>,
    /// Whether idle traffic is reduced at the cost of slower failure detection.
    pub metered: bool,
    /// Interval at which the lease is renewed.
    pub lease_interval: Option<Duration>,
    /// Interval at which an unchanged node status is sent.
    pub node_status_report_frequency: Option<Duration>,
    /// The address on which the kubelet API listens.
    pub address: Option<IpAddr>,
    /// The port of the kubelet API.
    pub port: Option<u16>,
    /// The certificate of the kubelet API.
    pub tls_cert_file: Option<PathBuf>,
    /// The key of `tls_cert_file`.
    pub tls_private_key_file: Option<PathBuf>,
    /// The CAs that sign the certificates of the kubelet API's clients.
    pub client_ca_file: Option<PathBuf>,
    /// Whether the certificate of the kubelet API is requested from the cluster.
    pub server_tls_bootstrap: bool,
    /// The relay to dial, as `HOST:PORT`.
    pub relay: Option<String>,
    /// The CAs that sign the relay's certificate.
    pub relay_ca_file: Option<PathBuf>,
}

/// The fields under `husk.cluster`.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub(crate) struct ClusterSection {
    /// Kubeconfig with the node's credentials. Default: `cluster/kubeconfig` in the data directory.
    kubeconfig: Option<PathBuf>,
    /// Kubeconfig or join command that is used while the node has no working certificate. Default: none.
    bootstrap_kubeconfig: Option<PathBuf>,
    /// Further labels of the Node, or other values for `kubernetes.io/os` and `kubernetes.io/arch`. Default: none.
    node_labels: BTreeMap<String, String>,
    /// Whether idle traffic is reduced at the cost of slower failure detection. Default: `false`.
    metered: bool,
    /// Interval of lease renewals, from `250ms` to `24h`. Keep it 15 s below the cluster's
    /// `--node-monitor-grace-period`. Default: `10s`, or `30s` if metered.
    lease_interval: Option<ConfigDuration>,
    /// Relay to dial, as `HOST:PORT`. Default: none.
    relay: Option<String>,
    /// CA of the relay's certificate. Default: the cluster's CA.
    #[serde(rename = "relayCAFile")]
    relay_ca_file: Option<PathBuf>,
}

impl Configuration {
    /// Returns the settings for joining a cluster. The node's addresses are left to the caller.
    pub fn cluster(&self) -> ClusterSettings {
        // Validated when the configuration was parsed.
        self.checked_cluster().unwrap_or_default()
    }

    pub(crate) fn checked_cluster(&self) -> Result<ClusterSettings, String> {
        // As in the kubelet, a zero or an empty string selects the default.
        let text = |text: &str| Some(text.to_owned()).filter(|text| !text.is_empty());
        let path = |path: &Path| Some(path.to_owned()).filter(|path| !path.as_os_str().is_empty());
        let span = |span: Option<ConfigDuration>| span.map(|span| span.0).filter(|span| !span.is_zero());

        let address = text(&self.address).map(|text| text.parse()).transpose();
        let lease = Duration::from_secs(self.node_lease_duration_seconds.into());
        let cluster = self.husk.cluster.clone();
        let settings = ClusterSettings {
            kubeconfig: cluster.kubeconfig,
            bootstrap_kubeconfig: cluster.bootstrap_kubeconfig,
            rotate_certificates: self.rotate_certificates,
            node_labels: cluster.node_labels,
            register_with_taints: self.register_with_taints.clone(),
            node_ip: Vec::new(),
            provider_id: text(&self.provider_id),
            metered: cluster.metered,
            lease_interval: span(cluster.lease_interval).or(Some(lease / 4).filter(|span| !span.is_zero())),
            node_status_report_frequency: span(self.node_status_report_frequency),
            address: address.map_err(|_| "address: expected an IP address such as 0.0.0.0")?,
            port: Some(self.port).filter(|port| *port != 0),
            tls_cert_file: path(&self.tls_cert_file),
            tls_private_key_file: path(&self.tls_private_key_file),
            client_ca_file: self.authentication["x509"]["clientCAFile"].as_str().and_then(text).map(Into::into),
            server_tls_bootstrap: self.server_tls_bootstrap,
            relay: cluster.relay,
            relay_ca_file: cluster.relay_ca_file,
        };
        settings.check().map(|()| settings)
    }
}

impl ClusterSettings {
    /// Checks the settings that the API server would reject at every attempt to register the node.
    pub fn check(&self) -> Result<(), String> {
        for (key, value) in &self.node_labels {
            if !is_qualified_name(key) || !is_label_value(value) {
                return Err(format!("nodeLabels: `{key}={value}` is not a valid label; write it like site=plant-3"));
            }
            if is_restricted(key) {
                return Err(format!("nodeLabels: a node may not set `{key}` on itself; use `kubectl label node`"));
            }
        }
        let taints = self.register_with_taints.as_deref().unwrap_or_default();
        for (index, Taint { key, value, effect, .. }) in taints.iter().enumerate() {
            let is_valid = is_qualified_name(key) && value.as_deref().is_none_or(is_label_value);
            if !is_valid || !["NoSchedule", "PreferNoSchedule", "NoExecute"].contains(&effect.as_str()) {
                return Err(format!(
                    "registerWithTaints: `{key}:{effect}` is not valid; write it like site=a:NoSchedule"
                ));
            }
            if taints[..index].iter().any(|other| other.key == *key && other.effect == *effect) {
                return Err(format!("registerWithTaints: `{key}:{effect}` occurs twice; remove one"));
            }
        }
        if let Some(ip) = self.node_ip.iter().find(|ip| ip.is_unspecified() || ip.is_multicast()) {
            return Err(format!("--node-ip: {ip} is not a unicast address; use one of the node's, or leave it out"));
        }
        if self.tls_cert_file.is_some() != self.tls_private_key_file.is_some() {
            return Err("tlsCertFile and tlsPrivateKeyFile: only one is set; set both or neither".into());
        }
        if self.lease_interval.is_some_and(|span| span < Duration::from_millis(250) || span.as_secs() > 86_400) {
            return Err("husk.cluster.leaseInterval: must be from 250ms to 24h".into());
        }
        let has_port = |relay: &str| relay.rsplit_once(':').is_some_and(|(_, port)| port.parse::<u16>().is_ok());
        match self.relay.as_deref().filter(|relay| !has_port(relay) || relay.contains('/')) {
            Some(relay) => Err(format!("relay: `{relay}` is not valid; write it as HOST:PORT")),
            None => Ok(()),
        }
    }
}

/// Returns whether the admission plugin NodeRestriction forbids a node to set this label.
fn is_restricted(key: &str) -> bool {
    let prefix = key.split_once('/').map_or("", |(prefix, _)| prefix);
    let is_in = |domain: &str| prefix.strip_suffix(domain).is_some_and(|rest| rest.is_empty() || rest.ends_with('.'));
    let is_allowed = is_in("kubelet.kubernetes.io") || is_in("node.kubernetes.io");
    (is_in("kubernetes.io") || is_in("k8s.io")) && !is_allowed && !NODE_LABELS.split(' ').any(|label| label == key)
}
