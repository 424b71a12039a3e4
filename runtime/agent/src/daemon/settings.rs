//! Resolves a [`Configuration`] into the configurations of the daemon and its kubelet.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use husk_api::Gates;
use husk_images::ImageTable;
use husk_images::bundle::trusted_keys;
use husk_node::KubeletConfig;

use crate::managed::Managed;
use crate::state::protected_files::ProtectedFiles;
use crate::{BundlesConfig, Configuration, StaticPodsConfig, default_socket};

/// Default of `shutdownGracePeriodCriticalPods` when `shutdownGracePeriod` is set.
const SHUTDOWN_GRACE_CRITICAL: Duration = Duration::from_secs(10);
/// Default of `maxPods`.
const MAX_PODS: u32 = 1_000;

/// The configuration of a daemon. [`Configuration::daemon_config`] creates one.
#[derive(Clone)]
pub struct DaemonConfig {
    /// The source of the settings that have no field of their own.
    pub file: Configuration,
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
    /// The path of the configuration file.
    pub(crate) config_file: Option<PathBuf>,
    /// The settings from signed documents, if the daemon's owner applies them at each start.
    #[cfg_attr(not(feature = "cluster"), allow(dead_code))]
    pub(crate) managed: Option<Managed>,
    /// The cluster that the agent has joined or may join later. The start does not wait for it.
    #[cfg(feature = "cluster")]
    pub cluster: Option<crate::ClusterConfig>,
}

impl DaemonConfig {
    pub(super) fn protected_files(&self) -> ProtectedFiles {
        ProtectedFiles::new(&self.node, self.secure_listen.as_ref().map(|(_, dir)| dir.clone()))
    }

    /// Logs the settings of the file that this daemon cannot apply.
    pub(super) fn warn_about_ignored(&self) {
        let husk = &self.file.husk;
        let cluster = self.file.cluster();
        let can_pull = cfg!(feature = "pull");
        #[cfg(feature = "cluster")]
        let can_join = self.cluster.is_some();
        #[cfg(not(feature = "cluster"))]
        let can_join = false;

        if !can_pull && !husk.registries.is_empty() {
            tracing::warn!("husk.registries is ignored: this build of husk has no registry support");
        }
        if !can_pull && matches!(husk.otlp.settings(), Ok(Some(_))) {
            tracing::warn!("husk.otlp is ignored: this build of husk has no HTTP client");
        }
        if !cfg!(feature = "microcontrollers") && !husk.microcontrollers.nodes.is_empty() {
            tracing::warn!("husk.microcontrollers is ignored: this build of husk lacks that feature");
        }
        if !can_join && cluster.kubeconfig.or(cluster.bootstrap_kubeconfig).is_some() {
            tracing::warn!(
                "husk.cluster is ignored: this agent was built or started without the means to join a cluster"
            );
        }
        if self.node.images_config.compiler.is_none()
            && (husk.compile_memory.is_some() || husk.compile_timeout.is_some())
        {
            tracing::warn!("husk.compileMemory and husk.compileTimeout are ignored: husk-compiler is not installed");
        }
    }
}

impl Configuration {
    /// Returns the configuration of a kubelet with this data directory.
    pub fn kubelet_config(&self, data_dir: &Path) -> KubeletConfig {
        KubeletConfig {
            cache_dir: Some(self.husk.cache_dir.clone().unwrap_or_else(|| data_dir.join("modules"))),
            images: ImageTable::new(self.husk.images.clone()),
            images_config: self.images(),
            devices: self.husk.devices.peripherals(),
            limits: self.limits(),
            fuel_counter: self.fuel_counter(),
            network: self.network(),
            // Validated when the configuration was parsed.
            logs: self.husk.logs.policy().unwrap_or_default(),
            access: self.registry_access(),
            ..KubeletConfig::new(data_dir.to_owned(), &self.husk.node_name.clone().unwrap_or_else(default_node_name))
        }
    }

    /// Returns the configuration of a daemon with this data directory.
    pub fn daemon_config(&self, data_dir: &Path) -> DaemonConfig {
        let husk = &self.husk;
        let static_pods = self.static_pod_path.clone().map(|dir| {
            let mut source = StaticPodsConfig::new(dir);
            source.gates = self.gates().0;
            source.check = self.file_check_frequency.map_or(source.check, |span| span.0);
            source
        });

        let grace = self.shutdown_grace_period.map_or(Duration::ZERO, |span| span.0);
        let critical = self.shutdown_grace_period_critical_pods.map_or(SHUTDOWN_GRACE_CRITICAL, |span| span.0);
        let keys = trusted_keys(husk.trusted_keys.as_deref(), data_dir);
        let bundles = husk.bundles_path.clone().unwrap_or_else(|| data_dir.join("bundles"));
        let credentials = husk.credentials_path.clone().unwrap_or_else(|| data_dir.join("credentials"));

        let mut node = self.kubelet_config(data_dir);
        node.trusted_keys = Some(keys.clone());
        node.host_paths.allowed = self.allowed_host_paths();
        node.host_paths.manifests = static_pods.as_ref().and_then(|source| source.folder.clone());

        DaemonConfig {
            file: self.clone(),
            node,
            socket: husk.socket.clone().unwrap_or_else(default_socket),
            listen: husk.listen,
            secure_listen: husk.secure_listen.map(|address| (address, credentials)),
            static_pods,
            bundles: Some(BundlesConfig::new(bundles, keys, husk.require_signed_bundles.into())),
            shutdown_grace: grace,
            shutdown_grace_critical: critical.min(grace),
            max_pods: self.max_pods.unwrap_or(MAX_PODS),
            gates: self.gates().0,
            config_file: None,
            managed: None,
            #[cfg(feature = "cluster")]
            cluster: None,
        }
    }
}

/// Returns the hostname, converted to a valid node name.
fn default_node_name() -> String {
    let name = std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
    let name: String = name.trim().to_ascii_lowercase().chars().map(|c| if c == '_' { '-' } else { c }).collect();
    if name.is_empty() { "husk".into() } else { name }
}
