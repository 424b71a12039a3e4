//! Settings of a running agent, resolved from its flags and its configuration file.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use husk_api::Gates;
use husk_core::eviction::EvictionConfig;
use husk_core::spec::ResourceList;
use husk_images::{ImageTable, ImagesConfig};
use husk_node::KubeletConfig;

use crate::sources::bundles::inbox::BundlesConfig;
use crate::sources::static_pods::StaticPodsConfig;

/// Configuration of the long-running agent.
#[derive(Clone)]
pub struct DaemonConfig {
    /// The node's configuration. Its references are resolved from the API's objects.
    pub node: KubeletConfig,
    /// The Unix socket of the API.
    pub socket: PathBuf,
    /// An additional loopback address for the API.
    pub listen: Option<SocketAddr>,
    /// The address for TLS with token authentication, and the directory with the credentials.
    pub secure_listen: Option<(SocketAddr, PathBuf)>,
    /// The source of static pods.
    pub static_pods: Option<StaticPodsConfig>,
    /// The source of bundles of pods and images.
    pub bundles: Option<BundlesConfig>,
    /// `shutdownGracePeriod`: the time within which a shutdown terminates all pods. With zero, their containers stop
    /// gracefully and the pods resume at the next start.
    pub shutdown_grace: Duration,
    /// `shutdownGracePeriodCriticalPods`: the part of the grace period that is reserved for critical pods.
    pub shutdown_grace_critical: Duration,
    /// `maxPods`: the maximum number of pods.
    pub max_pods: u32,
    /// Enabled feature gates.
    pub gates: Gates,
}

/// The settings that can change while the agent runs.
#[derive(Clone)]
pub struct Reconfiguration {
    /// The mapping from image names to modules.
    pub images: ImageTable,
    /// Image sources and garbage collection settings.
    pub images_config: ImagesConfig,
    /// The sum of `systemReserved` and `kubeReserved`.
    pub reserved: ResourceList,
    /// Node-pressure eviction settings.
    pub evictions: EvictionConfig,
    /// `maxPods`: the maximum number of pods.
    pub max_pods: u32,
    /// `shutdownGracePeriod`.
    pub shutdown_grace: Duration,
    /// `shutdownGracePeriodCriticalPods`.
    pub shutdown_grace_critical: Duration,
}

impl DaemonConfig {
    /// Returns the settings that can change while the agent runs.
    pub fn reconfiguration(&self) -> Reconfiguration {
        Reconfiguration {
            images: self.node.images.clone(),
            images_config: self.node.images_config.clone(),
            reserved: self.node.limits.reserved.clone(),
            evictions: self.node.limits.evictions.clone(),
            max_pods: self.max_pods,
            shutdown_grace: self.shutdown_grace,
            shutdown_grace_critical: self.shutdown_grace_critical,
        }
    }
}
