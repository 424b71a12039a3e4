//! The options of [`Daemon::start_with_options`](super::Daemon::start_with_options), and their conversion.

use std::path::PathBuf;

use husk_node::container::log_store::LogPolicy;
use husk_node::net::NetworkConfig;

use super::DaemonSettings;
use crate::{Configuration, DaemonConfig};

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
    /// The directories to which `hostPath` and `local` volumes are limited, if any.
    #[doc(hidden)]
    pub allowed_host_paths: Option<Vec<PathBuf>>,
    /// The source of all other settings.
    pub(crate) file: Configuration,
    /// The cluster that the agent has joined or may join later. The start does not wait for it.
    #[cfg(feature = "cluster")]
    pub cluster: Option<crate::cluster::ClusterConfig>,
}

impl DaemonOptions {
    /// Converts the arguments of a start. It warns about settings of the file that the caller has not passed on.
    pub(super) fn into_settings(self, config: DaemonConfig) -> DaemonSettings {
        let own = self.file.daemon_config(&config.node.data_dir);
        let husk = &self.file.husk;
        let dropped = [
            ("staticPodPath", own.static_pods.is_some() && config.static_pods.is_none()),
            ("husk.listen", own.listen.is_some() && config.listen.is_none()),
            ("husk.secureListen", own.secure_listen.is_some() && config.secure_listen.is_none()),
            ("husk.bundlesPath", husk.bundles_path.is_some() && config.bundles.is_none()),
            ("husk.trustedKeys", husk.trusted_keys.is_some() && config.bundles.is_none()),
            ("husk.requireSignedBundles", own.node.images_config.signed_only && !config.node.images_config.signed_only),
        ];
        for (field, _) in dropped.iter().filter(|(_, is_dropped)| *is_dropped) {
            tracing::warn!(
                "{field} is ignored, because the DaemonConfig lacks it; set it there, or use Agent::builder"
            );
        }

        let mut settings = DaemonSettings::new(config, self.file);
        settings.writes_per_day = self.writes_per_day;
        settings.kubelet.network = self.network;
        settings.kubelet.logs = self.logs;
        settings.kubelet.engine.fuel_counter = self.fuel_counter;
        settings.kubelet.host_paths.allowed = self.allowed_host_paths;
        #[cfg(feature = "cluster")]
        settings.cluster.clone_from(&self.cluster);
        settings
    }
}

impl Configuration {
    /// Returns all settings that a [`DaemonConfig`] has no field for, except for the cluster to join.
    pub fn daemon_options(&self) -> DaemonOptions {
        DaemonOptions {
            network: self.network(),
            // Validated when the configuration was parsed.
            logs: self.husk.logs.policy().unwrap_or_default(),
            writes_per_day: self.writes_per_day().unwrap_or_default(),
            fuel_counter: self.fuel_counter(),
            allowed_host_paths: self.allowed_host_paths(),
            file: self.clone(),
            #[cfg(feature = "cluster")]
            cluster: None,
        }
    }
}
