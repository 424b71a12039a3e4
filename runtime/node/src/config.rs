//! Configuration of a `Kubelet`.

use std::num::NonZeroU32;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use husk_core::NodeConfig;
use husk_core::backoff::BackoffConfig;
use husk_core::eviction::EvictionConfig;
use husk_core::spec::ResourceList;
use husk_engine::{Bounds, Debugging, EngineConfig, FuelCounter, LogConfig, Metering, NeededModules};
use husk_images::{HostPaths, ImageTable, ImagesConfig, RegistryAccess};

use crate::container::log_store::LogPolicy;
use crate::exemptions::Exemptions;
use crate::exits::ExitObserver;
use crate::host::peripherals::Peripherals;
use crate::memory_references::MemoryReferences;
use crate::net::NetworkConfig;
use crate::references::References;
use crate::security::users::IDS_PER_POD;
use crate::shares::MemoryQos;

/// Delay after startup before the files left by the containers of a killed agent are removed.
const LEFTOVERS_AFTER: Duration = Duration::from_secs(60);

/// The configuration of a kubelet.
#[derive(Clone)]
pub struct KubeletConfig {
    /// Directory for the volumes of pods and the root directories of containers.
    pub data_dir: PathBuf,
    /// Directory for the compiled code cache, or `None` for no cache on disk.
    pub cache_dir: Option<PathBuf>,
    /// The mapping from image names to modules.
    pub images: ImageTable,
    /// Image sources and garbage collection settings.
    pub images_config: ImagesConfig,
    /// The peripherals that pods can claim.
    pub devices: Peripherals,
    /// The source of the ConfigMaps, Secrets and Services that pods refer to.
    pub references: Arc<dyn References>,
    /// The node's name, which is the `spec.nodeName` of its pods.
    pub node_name: String,
    /// The limits that apply to pods.
    pub limits: NodeLimits,
    /// The code that counts the fuel of guests (`husk.fuelCounter`).
    pub fuel_counter: FuelCounter,
    /// The debugging aids of the engine.
    pub debugging: Option<Debugging>,
    /// The settings of the pods' network.
    pub network: NetworkConfig,
    /// The limits of saved logs. A kubelet without a restored state saves none.
    pub logs: LogPolicy,
    /// The keys that are trusted to sign images.
    pub trusted_keys: Option<Vec<PathBuf>>,
    /// The uplink, mirrors and client certificates of pulls.
    pub access: RegistryAccess,
    /// The paths that pods may name.
    pub host_paths: HostPaths,
    /// The containers to which the defaults of Husk 0.6 apply.
    pub exemptions: Arc<Exemptions>,
    /// The receiver of the exits of containers.
    pub on_exit: Option<ExitObserver>,
    /// The modules whose compiled code stays in the cache although no container uses it.
    pub needed_modules: Option<NeededModules>,
}

impl KubeletConfig {
    /// Creates the configuration of a node without a code cache, peripherals or objects.
    pub fn new(data_dir: PathBuf, node_name: &str) -> Self {
        Self {
            data_dir,
            cache_dir: None,
            images: ImageTable::new([]),
            images_config: ImagesConfig::default(),
            devices: Peripherals::default(),
            references: Arc::new(MemoryReferences::default()),
            node_name: node_name.to_owned(),
            limits: NodeLimits::default(),
            fuel_counter: FuelCounter::default(),
            debugging: None,
            network: NetworkConfig::default(),
            logs: LogPolicy::default(),
            trusted_keys: None,
            access: RegistryAccess::default(),
            host_paths: HostPaths::default(),
            exemptions: Arc::default(),
            on_exit: None,
            needed_modules: None,
        }
    }

    /// Returns the configuration of the kubelet's engine.
    pub fn engine(&self) -> EngineConfig {
        let defaults = EngineConfig::default();
        EngineConfig {
            workers: self.limits.guest_threads.map_or(defaults.workers, |threads| threads.get() as usize),
            metering: self.limits.metering,
            bounds: self.limits.bounds,
            cache_dir: self.cache_dir.clone(),
            cache_bytes: self.images_config.compiled_code_limit,
            compiler: self.images_config.compiler.clone(),
            scratch_dir: Some(self.data_dir.join("containers")),
            leftovers_after: LEFTOVERS_AFTER,
            fuel_counter: self.fuel_counter,
            debugging: self.debugging.clone(),
            ..defaults
        }
    }
}

/// The limits that a node applies to its pods.
#[derive(Clone, Debug, PartialEq)]
pub struct NodeLimits {
    /// Restart back-off for crashing containers.
    pub crash_loop: BackoffConfig,
    /// `terminated-pod-gc-threshold`: the number of terminated pods to keep. The oldest are deleted first; 0 disables
    /// deletion (TERM-09).
    pub terminated_pods: usize,
    /// The sum of `systemReserved` and `kubeReserved`, which is not available to pods.
    pub reserved: ResourceList,
    /// Number of user IDs for a pod with its own user namespace, a multiple of 65,536 (META-07).
    pub ids_per_pod: u32,
    /// `memoryThrottlingFactor` and `memoryReservationPolicy`.
    pub memory_qos: MemoryQos,
    /// Node-pressure eviction settings (RES-09). The thresholds are subtracted from the allocatable resources.
    pub evictions: EvictionConfig,
    /// Number of threads that run guests, or `None` for the number of CPUs (`husk.guestThreads`).
    pub guest_threads: Option<NonZeroU32>,
    /// Per-container limits on resources that manifests cannot limit.
    pub bounds: Bounds,
    /// Size and rate limits of each container's log.
    pub log: LogConfig,
    /// The mechanism that preempts running guests (`husk.metering`).
    pub metering: Metering,
}

impl Default for NodeLimits {
    /// Returns upstream's defaults.
    fn default() -> Self {
        let terminated_pods = NodeConfig::default().terminated_pod_gc_threshold;
        Self {
            crash_loop: BackoffConfig::default(),
            terminated_pods,
            reserved: ResourceList::new(),
            ids_per_pod: IDS_PER_POD,
            memory_qos: MemoryQos::default(),
            evictions: EvictionConfig::default(),
            guest_threads: None,
            bounds: Bounds::default(),
            log: LogConfig::default(),
            metering: Metering::Fuel,
        }
    }
}
