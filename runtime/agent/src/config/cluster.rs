//! The settings of a node that joins a cluster: some of the kubelet's fields, and `husk.cluster`.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use husk_api::duration::ConfigDuration;
use husk_api::k8s::Taint;
use husk_core::names::{is_label_value, is_qualified_name};
use serde::Deserialize;
use serde_json::Value;

use super::{ConfigurationError, InvalidConfiguration, read_text};

/// The kubelet's fields that take effect in a cluster.
pub(super) const KUBELET_FIELDS: [&str; 11] = [
    "address",
    "authentication",
    "nodeLeaseDurationSeconds",
    "nodeStatusReportFrequency",
    "port",
    "providerID",
    "registerWithTaints",
    "rotateCertificates",
    "serverTLSBootstrap",
    "tlsCertFile",
    "tlsPrivateKeyFile",
];

/// The labels in Kubernetes' own domains that a node may set, in addition to two subdomains.
const NODE_LABELS: &str = "beta.kubernetes.io/arch beta.kubernetes.io/instance-type beta.kubernetes.io/os \
    failure-domain.beta.kubernetes.io/region failure-domain.beta.kubernetes.io/zone kubernetes.io/arch \
    kubernetes.io/hostname kubernetes.io/os topology.kubernetes.io/region topology.kubernetes.io/zone";

/// How the agent joins a cluster and presents itself to it. `docs/guide/cluster.md` describes the fields.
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

/// The relevant part of the configuration file. `AgentConfiguration` validates the rest.
#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct File {
    address: String,
    authentication: Value,
    node_lease_duration_seconds: u32,
    node_status_report_frequency: Option<ConfigDuration>,
    port: Option<u16>,
    #[serde(rename = "providerID")]
    provider_id: String,
    register_with_taints: Option<Vec<Taint>>,
    rotate_certificates: Option<bool>,
    #[serde(rename = "serverTLSBootstrap")]
    server_tls_bootstrap: bool,
    tls_cert_file: String,
    tls_private_key_file: String,
    husk: Husk,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Husk {
    cluster: Cluster,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
struct Cluster {
    kubeconfig: Option<PathBuf>,
    bootstrap_kubeconfig: Option<PathBuf>,
    node_labels: BTreeMap<String, String>,
    metered: bool,
    lease_interval: Option<ConfigDuration>,
    relay: Option<String>,
    #[serde(rename = "relayCAFile")]
    relay_ca_file: Option<PathBuf>,
}

impl ClusterSettings {
    /// Reads the settings from the agent's configuration file.
    pub fn read(path: &Path) -> Result<Self, ConfigurationError> {
        let wrong =
            |error: InvalidConfiguration| ConfigurationError::Wrong { path: path.into(), message: error.to_string() };
        Self::from_yaml(&read_text(path)?).map_err(wrong)
    }

    /// Parses and validates the settings in the text of a configuration file.
    pub fn from_yaml(text: &str) -> Result<Self, InvalidConfiguration> {
        Self::decode(&husk_api::Settings::parse(text)?)
    }

    pub(super) fn decode(settings: &husk_api::Settings) -> Result<Self, InvalidConfiguration> {
        let file: File = settings.decode()?;
        // As in the kubelet, a zero or an empty string selects the default.
        let text = |text: &str| Some(text.to_owned()).filter(|text| !text.is_empty());
        let span = |span: Option<ConfigDuration>| span.map(|span| span.0).filter(|span| !span.is_zero());
        let address = text(&file.address).map(|text| text.parse()).transpose();
        let not_an_address = |_| InvalidConfiguration::Value("address: expected an IP address such as 0.0.0.0".into());
        let lease = Duration::from_secs(file.node_lease_duration_seconds.into());
        let cluster = file.husk.cluster;
        let settings = Self {
            kubeconfig: cluster.kubeconfig,
            bootstrap_kubeconfig: cluster.bootstrap_kubeconfig,
            rotate_certificates: file.rotate_certificates,
            node_labels: cluster.node_labels,
            register_with_taints: file.register_with_taints,
            provider_id: text(&file.provider_id),
            metered: cluster.metered,
            lease_interval: span(cluster.lease_interval).or(Some(lease / 4).filter(|span| !span.is_zero())),
            node_status_report_frequency: span(file.node_status_report_frequency),
            address: address.map_err(not_an_address)?,
            port: file.port.filter(|port| *port != 0),
            tls_cert_file: text(&file.tls_cert_file).map(Into::into),
            tls_private_key_file: text(&file.tls_private_key_file).map(Into::into),
            client_ca_file: file.authentication["x509"]["clientCAFile"].as_str().and_then(text).map(Into::into),
            server_tls_bootstrap: file.server_tls_bootstrap,
            relay: cluster.relay,
            relay_ca_file: cluster.relay_ca_file,
            ..Self::default()
        };
        settings.check().map(|()| settings).map_err(InvalidConfiguration::Value)
    }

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
