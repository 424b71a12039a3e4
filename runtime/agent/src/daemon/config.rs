//! The optional settings of a running agent.

use std::path::PathBuf;

use husk_node::container::log_store::LogPolicy;
use husk_node::net::NetworkConfig;

use crate::Configuration;

/// Further settings of the agent, all of which have defaults. Start from `DaemonOptions::default()`.
#[derive(Default)]
#[non_exhaustive]
pub struct DaemonOptions {
    /// The network settings.
    pub network: NetworkConfig,
    /// The limits of saved logs.
    pub logs: LogPolicy,
    /// Bytes that the agent may write in a day on its own account. The default is 384 MiB plus the limit of the logs.
    pub writes_per_day: Option<u64>,
    /// The code that counts the fuel of guests.
    pub fuel_counter: husk_engine::FuelCounter,
    /// The uplink of all outgoing clients, and the further settings of pulls.
    pub(crate) access: husk_images::internal::RegistryAccess,
    /// The directories to which `hostPath` and `local` volumes are limited, if any.
    #[doc(hidden)]
    pub allowed_host_paths: Option<Vec<PathBuf>>,
    /// The export of logs and metrics.
    pub(crate) otlp: Option<crate::config::otlp::OtlpSettings>,
    /// The microcontrollers that this node presents as nodes.
    pub(crate) microcontrollers: crate::config::microcontrollers::MicrocontrollersSection,
    /// The settings from signed documents, if the process applies them when it starts.
    #[cfg_attr(not(feature = "cluster"), allow(dead_code))]
    pub(crate) managed: Option<crate::managed::Managed>,
    /// The cluster that the agent has joined or may join later. The start does not wait for it.
    #[cfg(feature = "cluster")]
    pub cluster: Option<crate::cluster::ClusterConfig>,
}

/// Lets the cluster change the agent's settings and restart it. The caller must then act on
/// [`restart_requested`](super::restart_requested).
pub fn set_managed(options: &mut DaemonOptions, managed: crate::managed::Managed) {
    options.managed = Some(managed);
}

impl Configuration {
    /// Returns the agent's options, except for the cluster to join.
    pub fn daemon_options(&self) -> DaemonOptions {
        DaemonOptions {
            network: self.network(),
            // Validated when the configuration was parsed.
            logs: self.husk.logs.policy().unwrap_or_default(),
            writes_per_day: self.writes_per_day().unwrap_or_default(),
            fuel_counter: self.fuel_counter(),
            otlp: self.husk.otlp.settings().unwrap_or_default(),
            access: self.registry_access(),
            managed: None,
            allowed_host_paths: None,
            microcontrollers: self.husk.microcontrollers.clone(),
            #[cfg(feature = "cluster")]
            cluster: None,
        }
    }
}
