//! The agent's configuration file. It is a `KubeletConfiguration` with upstream's field names, plus Husk's own settings
//! under `husk`.
//!
//! The doc comments of the fields are the source of `docs/reference/configuration.md`; see `config/reference.rs`.

mod check;
mod cluster;
mod eviction;
mod file;
mod kubelet_only;
mod limits;
mod logs;
pub(crate) mod microcontrollers;
mod network;
pub(crate) mod otlp;
mod remedy;

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::net::SocketAddr;
use std::num::NonZeroU32;
use std::path::{Path, PathBuf};
use std::time::Duration;

use husk_api::duration::ConfigDuration;
use husk_api::k8s::Taint;
use husk_api::{Ambiguity, Gate, Gates, Settings, Spelling};
use husk_core::backoff::BackoffConfig;
use husk_core::eviction::Observation;
use husk_core::memory::ReservationPolicy;
use husk_core::quantity::Quantity;
use husk_core::spec::ResourceList;
use husk_engine::{Compiler, EngineConfig, FuelCounter};
use husk_images::{CAN_PULL, ImageSource, ImagesConfig, Registries, RegistryConfig};
use husk_node::host::machine;
use husk_node::host::peripherals::config::PeripheralSettings;
use husk_node::security::users::IDS_PER_POD;
use husk_node::{MemoryQos, NodeLimits};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use self::cluster::ClusterSection;
pub use self::cluster::ClusterSettings;
pub(crate) use self::file::parse_file;
pub use self::file::{ConfigurationError, InvalidConfiguration};
use self::logs::LogsSection;
use self::microcontrollers::MicrocontrollersSection;
pub use self::network::{EgressDefault, NetworkSettings};
use self::otlp::OtlpSection;

/// Default compile timeout. A large module takes a minute on a development machine, and several on a small CPU.
const COMPILE_TIME: Duration = Duration::from_secs(300);
const COMPILE_MEMORY: u64 = 1 << 30;
/// Default of `husk.allowedHostPaths`.
const ALLOWED_HOST_PATH: &str = "/data/volumes";

/// The fields whose new values take effect on `SIGHUP`, without a restart.
const RELOADABLE_FIELDS: [&str; 23] = [
    "evictionHard",
    "evictionMaxPodGracePeriod",
    "evictionMinimumReclaim",
    "evictionPressureTransitionPeriod",
    "evictionSoft",
    "evictionSoftGracePeriod",
    "imageGCHighThresholdPercent",
    "imageGCLowThresholdPercent",
    "imageMaximumGCAge",
    "imageMinimumGCAge",
    "kubeReserved",
    "maxParallelImagePulls",
    "maxPods",
    "mergeDefaultEvictionSettings",
    "serializeImagePulls",
    "shutdownGracePeriod",
    "shutdownGracePeriodCriticalPods",
    "systemReserved",
    "husk.imagePullProgressTimeout",
    "husk.imageSources",
    "husk.images",
    "husk.registries",
    "husk.registryCredentials",
];

/// The agent's configuration. Every field is optional. Fields that neither Husk nor the kubelet has are errors.
#[derive(Clone, Debug, Default, PartialEq, Deserialize, Serialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
#[non_exhaustive]
pub struct Configuration {
    /// API version of the file. No other value is accepted. Default: `kubelet.config.k8s.io/v1beta1`.
    pub api_version: Option<String>,
    /// Kind of the file. No other value is accepted. Default: `KubeletConfiguration`.
    pub kind: Option<String>,
    /// Directory with the manifests of static pods. Default: none.
    pub static_pod_path: Option<PathBuf>,
    /// Interval at which `staticPodPath` is rescanned in the absence of change notifications. Default: `20s`.
    pub file_check_frequency: Option<ConfigDuration>,
    /// Time that pods have to terminate when the agent shuts down. With `0s`, pods are not terminated, and resume when
    /// the agent restarts. Default: `0s`.
    pub shutdown_grace_period: Option<ConfigDuration>,
    /// Part of `shutdownGracePeriod` that is reserved for critical pods. If both fields are set, this one must not be
    /// longer. Default: `10s`.
    pub shutdown_grace_period_critical_pods: Option<ConfigDuration>,
    /// Maximum number of pods, at least 1. Lowering it does not stop running pods. Default: `1000`.
    pub max_pods: Option<u32>,
    /// Resources that are withheld from pods for the system, such as `memory: 64Mi`. Default: none.
    pub system_reserved: BTreeMap<String, String>,
    /// Resources that are withheld from pods for the agent, in addition to `systemReserved`. Default: none.
    pub kube_reserved: BTreeMap<String, String>,
    /// Thresholds that trigger eviction immediately, such as `memory.available: 100Mi` or `nodefs.available: 10%`.
    /// `0%` turns a signal off. Default: the lesser of 100Mi and 5% for `memory.available`, and a
    /// [reserve](../guide/storage.md#scratch-files) for `nodefs`.
    pub eviction_hard: Option<BTreeMap<String, String>>,
    /// Whether the signals that `evictionHard` omits keep their defaults. Default: `true`, unless that map is empty.
    pub merge_default_eviction_settings: Option<bool>,
    /// Thresholds that trigger eviction after the grace period in `evictionSoftGracePeriod`. Default: none.
    pub eviction_soft: BTreeMap<String, String>,
    /// Grace period for each signal in `evictionSoft`. Every soft threshold requires one. Default: none.
    pub eviction_soft_grace_period: BTreeMap<String, ConfigDuration>,
    /// Amount to reclaim beyond the threshold of each signal before the pressure ends. Default: none.
    pub eviction_minimum_reclaim: BTreeMap<String, String>,
    /// Maximum termination grace period, in seconds, of a pod evicted for an `evictionSoft` threshold. Default: `0`.
    pub eviction_max_pod_grace_period: Option<i64>,
    /// Time for which the node keeps reporting a pressure condition after the pressure ends. Default: `5m`.
    pub eviction_pressure_transition_period: Option<ConfigDuration>,
    /// Restart back-off settings for crashing containers.
    pub crash_loop_back_off: CrashLoopBackOff,
    /// Disk usage, in percent, above which image garbage collection starts. Default: `85`.
    #[serde(rename = "imageGCHighThresholdPercent")]
    pub image_gc_high_threshold_percent: Option<u8>,
    /// Disk usage, in percent, at which image garbage collection stops. Default: `80`.
    #[serde(rename = "imageGCLowThresholdPercent")]
    pub image_gc_low_threshold_percent: Option<u8>,
    /// Minimum age of an image before it can be garbage-collected. Default: `2m`.
    #[serde(rename = "imageMinimumGCAge")]
    pub image_minimum_gc_age: Option<ConfigDuration>,
    /// Time after which an unused image is removed regardless of disk usage. `0s` disables this limit. Default: `0s`.
    #[serde(rename = "imageMaximumGCAge")]
    pub image_maximum_gc_age: Option<ConfigDuration>,
    /// Whether images are pulled one at a time. Default: `true`.
    pub serialize_image_pulls: Option<bool>,
    /// Maximum number of concurrent pulls. Values above 1 require `serializeImagePulls: false`. Default: unlimited.
    pub max_parallel_image_pulls: Option<i32>,
    /// Maximum size of a container's in-memory log, from `4Ki` to `1Gi`. The oldest lines are dropped first. Default:
    /// `256Ki`.
    pub container_log_max_size: Option<String>,
    /// Resolver configuration whose name servers and search domains pods inherit. With `""`, pods have none. Default:
    /// `/etc/resolv.conf`.
    pub resolv_conf: Option<PathBuf>,
    /// User namespace settings.
    pub user_namespaces: UserNamespaces,
    /// Fraction of the range from a container's memory request to its limit at which the container is throttled. Must
    /// be greater than 0 and at most 1. Default: no throttling.
    pub memory_throttling_factor: Option<f64>,
    /// Policy for reserving containers' memory. `TieredReservation` reserves memory requests according to the pod's QoS
    /// class. Default: `None`.
    pub memory_reservation_policy: Option<MemoryReservationPolicy>,
    /// Feature gates to enable or disable, by name. Default: none.
    pub feature_gates: BTreeMap<String, bool>,
    /// Settings that are specific to Husk.
    pub husk: HuskSettings,

    // `Configuration::cluster` returns the next fields, where a zero or an empty string selects the default.
    /// Address of the kubelet API of a node in a cluster. Default: `0.0.0.0`.
    #[serde(skip_serializing)]
    pub(crate) address: String,
    /// Port of the kubelet API. Default: `10250`.
    #[serde(skip_serializing)]
    pub(crate) port: u16,
    /// Certificate of the kubelet API. Default: self-signed.
    #[serde(skip_serializing)]
    pub(crate) tls_cert_file: PathBuf,
    /// Key of `tlsCertFile`. Default: none.
    #[serde(skip_serializing)]
    pub(crate) tls_private_key_file: PathBuf,
    /// Whether the certificate of the kubelet API is requested from the cluster, where it needs approval. Default:
    /// `false`.
    #[serde(skip_serializing, rename = "serverTLSBootstrap")]
    pub(crate) server_tls_bootstrap: bool,
    /// Its `x509.clientCAFile` is the CA of the kubelet API's clients. The rest is ignored. Default: the cluster's CA.
    #[serde(skip_serializing)]
    pub(crate) authentication: Value,
    /// Whether the node's client certificate is rotated. Default: `true`.
    #[serde(skip_serializing)]
    pub(crate) rotate_certificates: Option<bool>,
    /// Taints that the Node is created with in a cluster. Default: husk.dev/runtime=wasm:NoSchedule.
    #[serde(skip_serializing)]
    pub(crate) register_with_taints: Option<Vec<Taint>>,
    /// The Node's `spec.providerID` in a cluster. Default: none.
    #[serde(skip_serializing, rename = "providerID")]
    pub(crate) provider_id: String,
    /// Four times the default of `husk.cluster.leaseInterval`. Default: none.
    #[serde(skip_serializing)]
    pub(crate) node_lease_duration_seconds: u32,
    /// Interval at which an unchanged node status is sent to the cluster. Default: `5m`, or never if
    /// `husk.cluster.metered`.
    #[serde(skip_serializing)]
    pub(crate) node_status_report_frequency: Option<ConfigDuration>,

    #[serde(skip)]
    pub(crate) warnings: Vec<String>,
    #[serde(skip)]
    pub(crate) ambiguities: Vec<Ambiguity>,
}

/// Restart back-off settings for crashing containers.
#[derive(Clone, Debug, Default, PartialEq, Deserialize, Serialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct CrashLoopBackOff {
    /// Maximum delay before a container is restarted, from `1s` to `300s`. The feature gate
    /// `ReduceDefaultCrashLoopBackOffDecay` lowers the default to `60s`. Default: `300s`.
    pub max_container_restart_period: Option<ConfigDuration>,
}

/// Settings for pods with their own user namespace (`hostUsers: false`).
#[derive(Clone, Debug, Default, PartialEq, Deserialize, Serialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct UserNamespaces {
    /// Number of IDs for each pod with `hostUsers: false`, a multiple of 65536. Pods that already have their own range keep it.
    /// Default: `65536`.
    pub ids_per_pod: Option<u32>,
}

/// Policy for reserving containers' memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize)]
pub enum MemoryReservationPolicy {
    /// No memory is reserved.
    None,
    /// Memory requests are reserved according to the pod's QoS class.
    TieredReservation,
}

impl From<MemoryReservationPolicy> for ReservationPolicy {
    fn from(policy: MemoryReservationPolicy) -> Self {
        match policy {
            MemoryReservationPolicy::None => Self::None,
            MemoryReservationPolicy::TieredReservation => Self::TieredReservation,
        }
    }
}

/// The mechanism that preempts running guests so that others get CPU time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize)]
pub enum Metering {
    /// Guests count the instructions they execute.
    Fuel,
    /// Guests check an epoch counter that a timer advances. Fuel budgets are not available.
    Epochs,
}

/// The values of `husk.fuelCounter`.
#[derive(Clone, Copy, Debug, PartialEq, Deserialize)]
pub(crate) enum Counter {
    Husk,
    Wasmtime,
}

/// Settings that have no equivalent in `KubeletConfiguration`.
#[derive(Clone, Debug, Default, PartialEq, Deserialize, Serialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
#[non_exhaustive]
pub struct HuskSettings {
    /// Directory for the state, volumes and images, which persist across restarts of the agent. Default:
    /// `/var/lib/husk` for root.
    pub data_dir: Option<PathBuf>,
    /// Directory for compiled code. Default: `modules` in the data directory.
    pub cache_dir: Option<PathBuf>,
    /// Unix socket of the API. Default: `/run/husk/husk.sock` for root.
    pub socket: Option<PathBuf>,
    /// Loopback address at which the API is served without authentication, such as `127.0.0.1:8001`. Any local user can
    /// access it. Default: none.
    pub listen: Option<SocketAddr>,
    /// Address at which the API is served with TLS and token authentication, such as `0.0.0.0:6443`. Default: none.
    pub secure_listen: Option<SocketAddr>,
    /// Directory with the certificate and the tokens that `husk kubeconfig` creates for remote access. Default:
    /// `credentials` in the data directory.
    pub credentials_path: Option<PathBuf>,
    /// Name of the Node object. Must be a DNS subdomain. Default: the host name.
    pub node_name: Option<String>,
    /// Directories to pull images from, in order. Each is an OCI image layout, or contains layouts, Wasm files, or
    /// archives of layouts or from `docker save`, which may be compressed with gzip or zstd. Default: none.
    pub image_sources: Vec<PathBuf>,
    /// Registries that need special settings. They take precedence over the built-in aliases such as
    /// `busybox`. Default: none.
    pub registries: Vec<RegistryConfig>,
    /// File with registry credentials, in the format that `docker login` writes. Default: none.
    pub registry_credentials: Option<PathBuf>,
    /// Caches that are tried before a registry, such as `docker.io: cache.example/hub`. Images keep their names, so
    /// their signatures stay valid. Default: none.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub registry_mirrors: BTreeMap<String, String>,
    /// PEM files with a client certificate and its key, by registry. Default: none.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub registry_client_certificates: BTreeMap<String, PathBuf>,
    /// Time after which a pull that receives no data fails. Default: `1m`.
    pub image_pull_progress_timeout: Option<ConfigDuration>,
    /// Number of threads that run guests, at a lower priority than the agent's own threads. Default: the number of
    /// CPUs.
    pub guest_threads: Option<NonZeroU32>,
    /// Mechanism that preempts running guests. Default: `Fuel`.
    pub metering: Option<Metering>,
    /// Maximum number of files, directories, sockets, streams and timers that one instance may have open. Default:
    /// `8192`.
    pub guest_open_files: Option<NonZeroU32>,
    /// Maximum number of concurrent `exec` sessions in one container. Default: `64`.
    pub guest_execs: Option<NonZeroU32>,
    /// Maximum combined size of a container's arguments and environment, from `4Ki` to `1Gi`. Default: `2Mi`.
    pub guest_arguments_size: Option<String>,
    /// Initial size of the kernel's buffer for a guest's socket in each direction, from `4Ki` to `1Gi`. TCP buffers
    /// grow on long links. Default: `32Ki`.
    pub guest_socket_buffer: Option<String>,
    /// Maximum number of bytes per second that a container may log, from `4Ki` to `1Gi`. Writes beyond this rate block.
    /// Default: `8Mi`.
    pub container_log_rate: Option<String>,
    /// Maximum size of the cache of compiled code. Code in use may exceed it. Default: `256Mi`.
    pub compiled_code_limit: Option<String>,
    /// Maximum CPU time for compiling one module, at least `1s`. Default: `5m`.
    pub compile_timeout: Option<ConfigDuration>,
    /// Maximum memory for compiling one module, at least `16Mi`. Default: half of the node's memory divided among the
    /// concurrent compilations, at most `1Gi` each.
    pub compile_memory: Option<String>,
    /// Number of terminated pods to keep. The oldest are deleted first; `0` keeps all.
    /// Default: two per MiB of the node's memory, at most 500.
    #[serde(rename = "terminatedPodGCThreshold")]
    pub terminated_pod_gc_threshold: Option<usize>,
    /// Directory from which bundles are imported as they appear, for example on a USB drive. Default: `bundles` in the
    /// data directory.
    pub bundles_path: Option<PathBuf>,
    /// Public keys that are trusted to sign bundles: PEM files, or directories of them. Default: `trust.d` in the data
    /// directory.
    pub trusted_keys: Option<Vec<PathBuf>>,
    /// `true` imports and runs only images that a trusted key has signed, pulls only from `husk.registries`, and cannot be
    /// combined with `husk.imageSources`. `false` accepts unsigned bundles. Default: bundles need a signature once the node
    /// has a trusted key.
    pub require_signed_bundles: Option<bool>,
    /// Directories and files to which [volumes and images that are paths](../guide/storage.md#host-paths) are limited.
    /// `[/]` allows all but the agent's own. Default: `[/data/volumes]`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub allowed_host_paths: Option<Vec<PathBuf>>,
    /// Settings for the traffic of pods.
    pub network: NetworkSettings,
    /// Peripherals (pins, buses, ADCs and serial ports) that pods can claim, by resource name. Default: none.
    pub devices: PeripheralSettings,
    /// Local files or directories by image name, such as `redis: /usr/share/husk/redis.wasm`. Default: none.
    pub images: BTreeMap<String, PathBuf>,
    /// Code that counts fuel. `Husk` rewrites the module and runs faster; `Wasmtime` compiles faster. Default: `Husk`.
    #[serde(skip_serializing)]
    pub(crate) fuel_counter: Option<Counter>,
    /// Bytes that the agent may write in a day, from `1Mi` to `1Pi`. Default: 384Mi plus `husk.logs.writesPerDay`.
    #[serde(skip_serializing)]
    pub(crate) writes_per_day: Option<String>,
    #[serde(skip_serializing)]
    pub(crate) logs: LogsSection,
    #[serde(skip_serializing)]
    pub(crate) cluster: ClusterSection,
    #[serde(skip_serializing)]
    pub(crate) otlp: OtlpSection,
    #[serde(skip_serializing)]
    pub(crate) microcontrollers: MicrocontrollersSection,
}

impl Configuration {
    /// Reads and validates a configuration file.
    ///
    /// # Errors
    /// Fails if the file cannot be read or is invalid. The message names the line or the field.
    pub fn read(path: &Path) -> Result<Self, ConfigurationError> {
        parse_file(path, Self::from_yaml)
    }

    /// Parses and validates the text of a configuration file.
    pub fn from_yaml(text: &str) -> Result<Self, InvalidConfiguration> {
        let mut settings = Settings::parse(text)?;
        let (audience, ignored) = kubelet_only::remove(settings.json_mut());

        let mut configuration: Self = settings.decode().map_err(remedy::add)?;
        configuration.default_zero_durations(audience);
        configuration.check().map_err(InvalidConfiguration::Value)?;

        configuration.warnings = [settings.warnings(), &configuration.likely_mistakes()].concat();
        configuration.ambiguities = Self::find_ambiguities(Spelling::new(text));
        let ambiguities = configuration.ambiguities.iter().map(Ambiguity::to_string);
        configuration.warnings.extend(ambiguities.filter(|text| !settings.warnings().contains(text)));
        if !ignored.is_empty() {
            configuration.warnings.push(format!("these kubelet fields have no effect in Husk: {}", ignored.join(", ")));
        }
        Ok(configuration)
    }

    /// Returns the values that YAML changes in a configuration, which may be incomplete.
    pub fn find_ambiguities(spelling: Spelling) -> Vec<Ambiguity> {
        spelling.without(&|json| drop(kubelet_only::remove(json))).ambiguities::<Self>()
    }

    /// Fails if YAML has changed a value. Only a node that has already run with that value may use the file.
    pub fn check_spelling(&self) -> Result<(), Ambiguity> {
        self.ambiguities.first().cloned().map_or(Ok(()), Err)
    }

    /// Returns the warnings about the file's syntax and about fields without effect.
    pub fn warnings(&self) -> &[String] {
        &self.warnings
    }

    /// Returns the code that counts the fuel of guests.
    pub fn fuel_counter(&self) -> FuelCounter {
        match self.husk.fuel_counter {
            None | Some(Counter::Husk) => FuelCounter::Husk,
            Some(Counter::Wasmtime) => FuelCounter::Wasmtime,
        }
    }

    /// Returns the directories to which the paths in pods are limited, if any.
    pub fn allowed_host_paths(&self) -> Option<Vec<PathBuf>> {
        let dirs = self.husk.allowed_host_paths.clone().unwrap_or_else(|| vec![ALLOWED_HOST_PATH.into()]);
        (!dirs.iter().any(|dir| dir == Path::new("/"))).then_some(dirs)
    }

    /// Returns the enabled feature gates, and warnings about settings that have no effect.
    pub fn gates(&self) -> (Gates, Vec<String>) {
        // Validated when the configuration was parsed.
        Gates::with_overrides(&self.feature_gates).unwrap_or_default()
    }

    /// Returns the memory throttling and reservation settings.
    fn memory_qos(&self) -> MemoryQos {
        let is_on = self.gates().0.has(Gate::MemoryQoS);
        let policy = self.memory_reservation_policy.filter(|_| is_on);
        MemoryQos {
            throttling_factor: self.memory_throttling_factor.filter(|_| is_on),
            reservation: policy.map_or(ReservationPolicy::None, ReservationPolicy::from),
        }
    }

    /// Returns the limits that apply to pods.
    pub fn limits(&self) -> NodeLimits {
        let longest = self.crash_loop_back_off.max_container_restart_period.map(|span| span.0);
        let crash_loop = match self.gates().0.has(Gate::ReduceDefaultCrashLoopBackOffDecay) {
            true => BackoffConfig::reduced(longest),
            false => BackoffConfig::standard(longest),
        };
        let terminated_pods =
            self.husk.terminated_pod_gc_threshold.unwrap_or_else(|| husk_node::cache_limits().terminated_pods);
        let ids_per_pod = self.user_namespaces.ids_per_pod.unwrap_or(IDS_PER_POD);
        NodeLimits {
            crash_loop,
            terminated_pods,
            reserved: self.reserved(),
            ids_per_pod,
            memory_qos: self.memory_qos(),
            // Validated when the configuration was parsed.
            evictions: self.evictions().unwrap_or_default(),
            guest_threads: self.husk.guest_threads,
            bounds: self.guest_limits().unwrap_or_default(),
            log: self.log().unwrap_or_default(),
            metering: match self.husk.metering {
                None | Some(Metering::Fuel) => husk_engine::Metering::Fuel,
                Some(Metering::Epochs) => husk_engine::Metering::Epochs,
            },
        }
    }

    /// Returns the names of the fields in which `other` differs, each with whether a change takes effect without a
    /// restart.
    pub fn differences(&self, other: &Self) -> Vec<(String, bool)> {
        let fields = |config: &Self| serde_json::to_value(config).unwrap_or_default();
        let (mut before, mut after) = (fields(self), fields(other));
        let own = (before["husk"].take(), after["husk"].take());
        let differing = |prefix: &str, before: &Value, after: &Value| {
            // Some fields are serialized only if they are set.
            let mut fields = before.as_object().cloned().unwrap_or_default();
            fields.extend(after.as_object().cloned().unwrap_or_default());
            let names = fields.keys().filter(|name| before[name.as_str()] != after[name.as_str()]);
            names.map(|name| format!("{prefix}{name}")).collect::<Vec<_>>()
        };
        let mut names = differing("", &before, &after);
        names.extend(differing("husk.", &own.0, &own.1));

        // These are compared by their effect, and are not serialized.
        let others = [
            ("cluster settings", self.cluster() != other.cluster()),
            ("husk.logs", self.husk.logs.policy() != other.husk.logs.policy()),
            ("husk.microcontrollers", self.husk.microcontrollers != other.husk.microcontrollers),
            ("husk.otlp", self.husk.otlp.settings() != other.husk.otlp.settings()),
            ("husk.fuelCounter", self.fuel_counter() != other.fuel_counter()),
            ("husk.writesPerDay", self.writes_per_day() != other.writes_per_day()),
            ("serial line settings, pin settings or CAN buses", !self.husk.devices.has_options_of(&other.husk.devices)),
        ];
        names.extend(others.into_iter().filter(|(_, differs)| *differs).map(|(name, _)| name.to_owned()));
        names.into_iter().map(|name| (name.clone(), RELOADABLE_FIELDS.contains(&name.as_str()))).collect()
    }

    /// Copies from `other` the fields that take effect without a restart, and leaves the rest unchanged.
    pub fn apply_reloadable(&mut self, other: &Self) {
        let other = other.clone();
        self.eviction_hard = other.eviction_hard;
        self.merge_default_eviction_settings = other.merge_default_eviction_settings;
        self.eviction_max_pod_grace_period = other.eviction_max_pod_grace_period;
        self.eviction_minimum_reclaim = other.eviction_minimum_reclaim;
        self.eviction_pressure_transition_period = other.eviction_pressure_transition_period;
        (self.eviction_soft, self.eviction_soft_grace_period) = (other.eviction_soft, other.eviction_soft_grace_period);
        self.image_gc_high_threshold_percent = other.image_gc_high_threshold_percent;
        self.image_gc_low_threshold_percent = other.image_gc_low_threshold_percent;
        self.image_maximum_gc_age = other.image_maximum_gc_age;
        self.image_minimum_gc_age = other.image_minimum_gc_age;
        (self.kube_reserved, self.system_reserved) = (other.kube_reserved, other.system_reserved);
        self.max_pods = other.max_pods;
        self.shutdown_grace_period = other.shutdown_grace_period;
        self.shutdown_grace_period_critical_pods = other.shutdown_grace_period_critical_pods;
        self.serialize_image_pulls = other.serialize_image_pulls;
        self.max_parallel_image_pulls = other.max_parallel_image_pulls;
        (self.husk.image_sources, self.husk.images) = (other.husk.image_sources, other.husk.images);
        self.husk.image_pull_progress_timeout = other.husk.image_pull_progress_timeout;
        self.husk.registries = other.husk.registries;
        self.husk.registry_credentials = other.husk.registry_credentials;
    }

    /// Returns the sum of `systemReserved` and `kubeReserved`.
    pub fn reserved(&self) -> ResourceList {
        let mut sum = ResourceList::new();
        let lists = self.system_reserved.iter().chain(&self.kube_reserved);
        for (name, amount) in lists.filter_map(|(name, text)| Some((name, Quantity::parse(text).ok()?))) {
            let before = sum.remove(name).unwrap_or_default();
            sum.insert(name.clone(), before.checked_add(&amount).unwrap_or(amount));
        }
        sum
    }

    /// Returns the compiler command with its memory and time limits.
    pub fn compiler(&self, program: PathBuf, arguments: Vec<OsString>) -> Compiler {
        let configured = self.husk.compile_memory.as_deref().and_then(|text| Quantity::parse(text).ok());
        // All concurrent compilations together may use half of the machine's memory.
        let part = |memory: Observation| memory.capacity / 2 / EngineConfig::default().compilers.max(1) as u64;
        let own = || machine::memory().map_or(COMPILE_MEMORY, |memory| part(memory).min(COMPILE_MEMORY));
        Compiler {
            program,
            arguments,
            memory: configured.and_then(|bytes| u64::try_from(bytes.value()).ok()).unwrap_or_else(own),
            time: self.husk.compile_timeout.map_or(COMPILE_TIME, |span| span.0),
        }
    }

    /// Returns the settings for pulling images from registries.
    pub fn registries(&self) -> Registries {
        let defaults = Registries::default();
        let parallel = match self.serialize_image_pulls.unwrap_or(true) {
            true => NonZeroU32::new(1),
            false => self.max_parallel_image_pulls.and_then(|max| NonZeroU32::new(u32::try_from(max).ok()?)),
        };
        Registries {
            known: self.husk.registries.clone(),
            credentials: self.husk.registry_credentials.clone(),
            patience: self.husk.image_pull_progress_timeout.map_or(defaults.patience, |span| span.0),
            parallel,
            puller: defaults.puller,
        }
    }

    /// Returns the settings of the image store.
    pub fn images(&self) -> ImagesConfig {
        let own = ImagesConfig::default();
        let limit = self.husk.compiled_code_limit.as_deref().and_then(|text| Quantity::parse(text).ok());
        ImagesConfig {
            registries: CAN_PULL.then(|| self.registries()),
            sources: self.husk.image_sources.iter().cloned().map(ImageSource::Folder).collect(),
            signed_only: self.husk.require_signed_bundles.unwrap_or(false),
            high_threshold_percent: self.image_gc_high_threshold_percent.unwrap_or(own.high_threshold_percent),
            low_threshold_percent: self.image_gc_low_threshold_percent.unwrap_or(own.low_threshold_percent),
            minimum_age: self.image_minimum_gc_age.map_or(own.minimum_age, |span| span.0),
            maximum_age: self.image_maximum_gc_age.map_or(own.maximum_age, |span| span.0),
            compiled_code_limit: limit
                .and_then(|limit| u64::try_from(limit.value()).ok())
                .unwrap_or(own.compiled_code_limit),
            ..own
        }
    }
}

#[cfg(test)]
mod peripheral_tests;
#[cfg(test)]
mod reference;
#[cfg(test)]
mod released;
#[cfg(test)]
mod tests;
