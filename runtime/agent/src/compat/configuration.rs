//! The released types of the configuration. They cannot gain fields, so they hold a part of [`Configuration`].

#![allow(deprecated, missing_docs, clippy::useless_conversion)]

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::net::SocketAddr;
use std::num::NonZeroU32;
use std::path::{Path, PathBuf};

use husk_api::duration::ConfigDuration;
use husk_api::{Gates, Settings};
use husk_core::spec::ResourceList;
use husk_engine::{Compiler, FuelCounter};
use husk_images::{ImagesConfig, Registries, RegistryConfig};
use husk_node::container::log_store::LogPolicy;
use husk_node::host::peripherals::config::NamedPeripherals;
use husk_node::net::NetworkConfig;
use husk_node::{NodeLimits, Peripherals};
use serde::{Deserialize, Serialize};

use crate::config::{CLUSTER_FIELDS, parse_file};
use crate::{
    ClusterSettings, Configuration, ConfigurationError, CrashLoopBackOff, HuskSettings, InvalidConfiguration,
    MemoryReservationPolicy, Metering, NetworkSettings, UserNamespaces,
};

/// Defines a struct with some of the fields of another, and the conversions between the two.
macro_rules! subset {
    ($part:ident of $whole:ident { $($(#[$attribute:meta])* $field:ident: $type:ty,)* }) => {
        /// A released subset of the settings.
        // Not hidden, because rustdoc would omit the auto traits that the signature check compares.
        #[deprecated(note = "use `Configuration`, which has every setting")]
        #[derive(Clone, Debug, Default, PartialEq, Deserialize, Serialize)]
        #[serde(rename_all = "camelCase", deny_unknown_fields, default)]
        pub struct $part {
            $($(#[$attribute])* pub $field: $type,)*
        }

        impl From<$whole> for $part {
            fn from(whole: $whole) -> Self {
                Self { $($field: whole.$field.into(),)* }
            }
        }

        impl From<$part> for $whole {
            fn from(part: $part) -> Self {
                Self { $($field: part.$field.into(),)* ..Self::default() }
            }
        }
    };
}

subset!(AgentConfiguration of Configuration {
    api_version: Option<String>,
    kind: Option<String>,
    static_pod_path: Option<PathBuf>,
    file_check_frequency: Option<ConfigDuration>,
    shutdown_grace_period: Option<ConfigDuration>,
    shutdown_grace_period_critical_pods: Option<ConfigDuration>,
    max_pods: Option<u32>,
    system_reserved: BTreeMap<String, String>,
    kube_reserved: BTreeMap<String, String>,
    eviction_hard: Option<BTreeMap<String, String>>,
    eviction_soft: BTreeMap<String, String>,
    eviction_soft_grace_period: BTreeMap<String, ConfigDuration>,
    eviction_minimum_reclaim: BTreeMap<String, String>,
    eviction_max_pod_grace_period: Option<i64>,
    eviction_pressure_transition_period: Option<ConfigDuration>,
    crash_loop_back_off: CrashLoopBackOff,
    #[serde(rename = "imageGCHighThresholdPercent")]
    image_gc_high_threshold_percent: Option<u8>,
    #[serde(rename = "imageGCLowThresholdPercent")]
    image_gc_low_threshold_percent: Option<u8>,
    #[serde(rename = "imageMinimumGCAge")]
    image_minimum_gc_age: Option<ConfigDuration>,
    #[serde(rename = "imageMaximumGCAge")]
    image_maximum_gc_age: Option<ConfigDuration>,
    serialize_image_pulls: Option<bool>,
    max_parallel_image_pulls: Option<i32>,
    container_log_max_size: Option<String>,
    resolv_conf: Option<PathBuf>,
    user_namespaces: UserNamespaces,
    memory_throttling_factor: Option<f64>,
    memory_reservation_policy: Option<MemoryReservationPolicy>,
    feature_gates: BTreeMap<String, bool>,
    husk: HuskConfiguration,
});

subset!(HuskConfiguration of HuskSettings {
    data_dir: Option<PathBuf>,
    cache_dir: Option<PathBuf>,
    socket: Option<PathBuf>,
    listen: Option<SocketAddr>,
    secure_listen: Option<SocketAddr>,
    credentials_path: Option<PathBuf>,
    node_name: Option<String>,
    image_sources: Vec<PathBuf>,
    registries: Vec<RegistryConfig>,
    registry_credentials: Option<PathBuf>,
    image_pull_progress_timeout: Option<ConfigDuration>,
    guest_threads: Option<NonZeroU32>,
    metering: Option<Metering>,
    guest_open_files: Option<NonZeroU32>,
    guest_execs: Option<NonZeroU32>,
    guest_arguments_size: Option<String>,
    guest_socket_buffer: Option<String>,
    container_log_rate: Option<String>,
    compiled_code_limit: Option<String>,
    compile_timeout: Option<ConfigDuration>,
    compile_memory: Option<String>,
    #[serde(rename = "terminatedPodGCThreshold")]
    terminated_pod_gc_threshold: Option<usize>,
    bundles_path: Option<PathBuf>,
    trusted_keys: Option<Vec<PathBuf>>,
    require_signed_bundles: Option<bool>,
    network: NetworkSettings,
    devices: NamedPeripherals,
    images: BTreeMap<String, PathBuf>,
});

/// Defines methods that call those of [`Configuration`].
macro_rules! delegate {
    ($($method:ident -> $type:ty),*) => {$(
        pub fn $method(&self) -> $type {
            self.complete().$method()
        }
    )*};
}

impl AgentConfiguration {
    fn complete(&self) -> Configuration {
        self.clone().into()
    }

    fn narrow(whole: Configuration) -> Self {
        let part = Self::from(whole.clone());
        for (field, _) in whole.differences(&part.complete()) {
            tracing::warn!("AgentConfiguration cannot hold {field}; use Configuration");
        }
        part
    }

    pub fn read(path: &Path) -> Result<Self, ConfigurationError> {
        Configuration::read(path).map(Self::narrow)
    }

    pub fn read_with_warnings(path: &Path) -> Result<(Self, Vec<String>), ConfigurationError> {
        let configuration = Configuration::read(path)?;
        let warnings = configuration.warnings.iter().map(|warning| format!("{}: {warning}", path.display())).collect();
        Ok((Self::narrow(configuration), warnings))
    }

    pub fn read_log_policy(path: &Path) -> Result<LogPolicy, ConfigurationError> {
        parse_file(path, |text| decode_only(text, "", "logs")?.husk.logs.policy().map_err(InvalidConfiguration::Value))
    }

    pub fn read_writes_per_day(path: &Path) -> Result<Option<u64>, ConfigurationError> {
        parse_file(path, |text| {
            decode_only(text, "", "writesPerDay")?.writes_per_day().map_err(InvalidConfiguration::Value)
        })
    }

    pub fn read_fuel_counter(path: &Path) -> Result<FuelCounter, ConfigurationError> {
        parse_file(path, |text| Ok(decode_only(text, "", "fuelCounter")?.fuel_counter()))
    }

    pub fn from_yaml(text: &str) -> Result<Self, InvalidConfiguration> {
        Configuration::from_yaml(text).map(Self::narrow)
    }

    pub fn parse(text: &str) -> Result<Self, String> {
        Self::from_yaml(text).map_err(|error| error.to_string())
    }

    pub fn differences(&self, other: &Self) -> Vec<(String, bool)> {
        self.complete().differences(&other.complete())
    }

    pub fn apply_reloadable(&mut self, other: &Self) {
        let mut complete = self.complete();
        complete.apply_reloadable(&other.complete());
        *self = complete.into();
    }

    pub fn take_what_takes_effect(&mut self, other: &Self) {
        self.apply_reloadable(other)
    }

    pub fn compiler(&self, program: PathBuf, arguments: Vec<OsString>) -> Compiler {
        self.complete().compiler(program, arguments)
    }

    pub fn devices(&self) -> Peripherals {
        self.complete().husk.devices.peripherals()
    }

    delegate! {
        gates -> (Gates, Vec<String>), limits -> NodeLimits, reserved -> ResourceList, registries -> Registries,
        images -> ImagesConfig, network -> NetworkConfig
    }
}

impl ClusterSettings {
    #[doc(hidden)]
    #[deprecated(note = "use `Configuration::cluster`")]
    pub fn read(path: &Path) -> Result<Self, ConfigurationError> {
        parse_file(path, Self::from_yaml)
    }

    #[doc(hidden)]
    #[deprecated(note = "use `Configuration::cluster`")]
    pub fn from_yaml(text: &str) -> Result<Self, InvalidConfiguration> {
        decode_only(text, CLUSTER_FIELDS, "cluster")?.checked_cluster().map_err(InvalidConfiguration::Value)
    }
}

/// Decodes the space-separated `kubelet_fields` and one field under `husk`. Errors in other fields do not matter.
fn decode_only(text: &str, kubelet_fields: &str, husk_field: &str) -> Result<Configuration, InvalidConfiguration> {
    let mut settings = Settings::parse(text)?;
    if let Some(file) = settings.json_mut().as_object_mut() {
        file.retain(|name, _| name == "husk" || kubelet_fields.split_whitespace().any(|field| field == name));
        if let Some(husk) = file.get_mut("husk").and_then(|husk| husk.as_object_mut()) {
            husk.retain(|name, _| name == husk_field);
        }
    }
    Ok(settings.decode()?)
}
