//! The flags of `husk agent` for a node in a cluster. They have the kubelet's names.

use std::net::IpAddr;
use std::path::PathBuf;

use clap::Args;
use husk_agent::ClusterSettings;
use husk_api::k8s::Taint;

/// A key and a value, or `None` for an empty item.
type Label = Option<(String, String)>;

/// Flags that override [`ClusterSettings`].
#[derive(Args, Clone)]
#[command(next_help_heading = "Cluster")]
pub(crate) struct ClusterFlags {
    /// Kubeconfig with the node's credentials; written after bootstrapping
    #[arg(long, value_name = "FILE")]
    kubeconfig: Option<PathBuf>,
    /// Kubeconfig or join command with which the node requests a certificate
    #[arg(long, value_name = "FILE")]
    bootstrap_kubeconfig: Option<PathBuf>,
    /// Labels of the Node, separated by commas
    #[arg(long, value_name = "KEY=VALUE", value_delimiter = ',', value_parser = label)]
    node_labels: Vec<Label>,
    /// Taints that the Node is created with, separated by commas; "" for none
    #[arg(long, value_name = "KEY=VALUE:EFFECT", value_delimiter = ',')]
    register_with_taints: Option<Vec<String>>,
    /// Addresses that the Node reports, separated by commas
    #[arg(long, value_name = "IP", value_delimiter = ',')]
    node_ip: Vec<IpAddr>,
    /// Address of the kubelet API (default: 0.0.0.0)
    #[arg(long, value_name = "IP")]
    address: Option<IpAddr>,
    /// Port of the kubelet API (default: 10250)
    #[arg(long)]
    port: Option<u16>,
    /// Relay through which the API server reaches a node behind NAT
    #[arg(long, value_name = "HOST:PORT")]
    relay: Option<String>,
    /// Reduce the idle traffic to the cluster
    #[arg(long)]
    metered: bool,
}

impl ClusterFlags {
    /// Overrides the settings with the flags.
    pub(crate) fn apply(&self, settings: &mut ClusterSettings) {
        settings.kubeconfig = self.kubeconfig.clone().or(settings.kubeconfig.take());
        settings.bootstrap_kubeconfig = self.bootstrap_kubeconfig.clone().or(settings.bootstrap_kubeconfig.take());
        settings.node_labels.extend(self.node_labels.iter().flatten().cloned());
        if let Some(taints) = &self.register_with_taints {
            settings.register_with_taints =
                Some(taints.iter().filter(|text| !text.is_empty()).map(|text| taint(text)).collect());
        }
        if !self.node_ip.is_empty() {
            settings.node_ip.clone_from(&self.node_ip);
        }
        settings.address = self.address.or(settings.address);
        settings.port = self.port.or(settings.port);
        settings.relay = self.relay.clone().or(settings.relay.take());
        settings.metered |= self.metered;
    }
}

/// Splits `KEY=VALUE`. Like the kubelet, it skips an empty item.
fn label(text: &str) -> Result<Label, &'static str> {
    if text.is_empty() {
        return Ok(None);
    }
    let (key, value) = text.split_once('=').ok_or("expected KEY=VALUE")?;
    Ok(Some((key.trim().to_owned(), value.trim().to_owned())))
}

/// Splits `KEY[=VALUE]:EFFECT`. [`ClusterSettings::check`] validates the parts.
fn taint(text: &str) -> Taint {
    let (rest, effect) = text.rsplit_once(':').unwrap_or((text, ""));
    let (key, value) = rest.split_once('=').map_or((rest, None), |(key, value)| (key, Some(value.to_owned())));
    Taint { key: key.to_owned(), value, effect: effect.to_owned(), time_added: None }
}
