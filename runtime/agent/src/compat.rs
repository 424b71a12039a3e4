//! Deprecated items that programs written against a release still use.

mod configuration;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::SystemTime;

use husk_api::k8s::Pod;
use husk_core::Input;
use husk_core::io::PodUid;
use husk_node::net::NetworkConfig;
use husk_node::{Kubelet, KubeletConfig, KubeletError, NodeUpdate, Peripherals, PreflightError, RestoredState};
use tokio::sync::broadcast;

#[allow(deprecated)]
pub use self::configuration::{AgentConfiguration, HuskConfiguration};
use crate::{Daemon, DaemonConfig, DaemonError, DaemonOptions, LocalNode, StaticPods, StaticPodsConfig};

// rustc ignores `#[deprecated]` on a re-export.
#[doc(hidden)]
pub use {
    crate::DaemonError as DeviceError,
    husk_api::duration::ConfigDuration as Span,
    husk_images::{ImageSource, PullErrorKind as WhyNot, StoreError, run_pull_worker as pull_as_told},
    husk_node::host::peripherals::config::{
        Direction, LineId, NamedPeripherals as NamedDevices, PeripheralConfiguration as DeviceConfiguration, PinState,
    },
    husk_node::{
        Checkpointer as Keeper, KubeletError as AgentError, NodeUpdate as Notice, References, check_open_files,
        serial_port, shares,
    },
};

/// Defines the aliases of types that have moved to another crate.
macro_rules! moved {
    ($($name:ident = $target:ty;)*) => {$(
        #[doc(hidden)]
        #[deprecated = concat!("use `", stringify!($target), "`")]
        pub type $name = $target;
    )*};
}

moved! {
    AdcChannel = husk_node::host::peripherals::config::AdcChannel;
    GpioLine = husk_node::host::peripherals::config::GpioLine;
    I2cBus = husk_node::host::peripherals::config::I2cBus;
    PwmChannel = husk_node::host::peripherals::config::PwmChannel;
    SerialPort = husk_node::host::peripherals::config::SerialPort;
    SpiChip = husk_node::host::peripherals::config::SpiChip;
    Devices = husk_node::Peripherals;
    BuiltinImage = husk_images::BuiltinImage;
    Collected = husk_images::Collected;
    Digest = husk_images::Digest;
    ImageStore = husk_images::ImageStore;
    ImageTable = husk_images::ImageTable;
    ImagesConfig = husk_images::ImagesConfig;
    Imported = husk_images::Imported;
    InvalidName = husk_images::InvalidName;
    Keyring = husk_images::Keyring;
    NoDigest = husk_images::NoDigest;
    Progress = husk_images::Progress;
    Pull = husk_images::Pull;
    PullFailure = husk_images::PullFailure;
    Puller = husk_images::Puller;
    Reference = husk_images::Reference;
    Registries = husk_images::Registries;
    RegistryConfig = husk_images::RegistryConfig;
    StoredImage = husk_images::StoredImage;
    AgentConfig = husk_node::KubeletConfig;
    Continuation = husk_node::RestoredState;
    NodeLimits = husk_node::NodeLimits;
    PodHandle = husk_node::PodHandle;
    PodState = husk_node::PodState;
    Restored = husk_node::Restored;
    Metrics = husk_node::Metrics;
    Trouble = husk_node::PreflightError;
    Process = husk_node::Process;
    MemoryReferences = husk_node::MemoryReferences;
    MemoryQos = husk_node::MemoryQos;
    PodName = husk_api::static_pod::PodName;
    ContainerView = husk_node::ContainerView;
}

#[doc(hidden)]
#[deprecated(note = "renamed to `Daemon`")]
pub type Device = crate::Daemon;

#[doc(hidden)]
#[deprecated(note = "renamed to `DaemonConfig`")]
pub type DeviceConfig = crate::DaemonConfig;

#[doc(hidden)]
#[deprecated(note = "use `husk_images::CAN_PULL`")]
pub const CAN_PULL: bool = husk_images::CAN_PULL;

#[doc(hidden)]
#[deprecated(note = "use `husk_images::bundle`")]
pub mod bundle {
    pub use husk_images::bundle::*;

    pub use crate::BundlesConfig;
}

impl StaticPods {
    #[doc(hidden)]
    #[deprecated(note = "renamed to `restore`")]
    pub fn go_on(config: StaticPodsConfig, node: Arc<LocalNode>, pods: Vec<Pod>, leftovers: Vec<PathBuf>) -> Self {
        Self::restore(config, node, pods, leftovers)
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `rescan`")]
    pub fn look(&self) {
        self.rescan()
    }
}

impl Daemon {
    #[doc(hidden)]
    #[deprecated(note = "use `start_with_options`")]
    pub async fn start_with(config: DaemonConfig, network: NetworkConfig) -> Result<Self, DaemonError> {
        Self::start_with_options(config, DaemonOptions { network, ..DaemonOptions::default() }).await
    }

    #[cfg(feature = "cluster")]
    #[doc(hidden)]
    #[deprecated(note = "use `start_with_options`")]
    pub async fn start_in_cluster(
        config: DaemonConfig,
        network: NetworkConfig,
        cluster: crate::ClusterConfig,
    ) -> Result<Self, DaemonError> {
        let options = DaemonOptions { network, cluster: Some(cluster), ..DaemonOptions::default() };
        Self::start_with_options(config, options).await
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `rescan`")]
    pub fn look(&self) {
        self.rescan()
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `task_exited`")]
    pub async fn broken(&mut self) -> String {
        self.task_exited().await
    }
}

impl LocalNode {
    #[doc(hidden)]
    #[deprecated(note = "use `Kubelet::start_with_options` and `LocalNode::from`")]
    pub fn start_with(
        config: KubeletConfig,
        network: NetworkConfig,
        state: Option<RestoredState>,
    ) -> Result<Self, KubeletError> {
        Kubelet::start_with_options(config, network, state, Default::default()).map(Self::from)
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `restore`")]
    pub fn go_on(config: KubeletConfig, state: RestoredState) -> Result<Self, KubeletError> {
        Self::restore(config, state)
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `send_input`")]
    pub fn tell(&self, input: Input) {
        self.send_input(input)
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `is_responsive`")]
    pub fn answers(&self) -> impl Future<Output = bool> + use<> {
        self.is_responsive()
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `peripherals`")]
    pub fn devices(&self) -> &Peripherals {
        self.peripherals()
    }

    // These are methods of the kubelet. They are repeated so that paths such as `LocalNode::watch` resolve.

    #[doc(hidden)]
    pub async fn preflight(&self, pod: &Pod, base: &Path) -> Vec<PreflightError> {
        (**self).preflight(pod, base).await
    }

    #[doc(hidden)]
    pub fn metrics(&self) -> &husk_node::Metrics {
        (**self).metrics()
    }

    #[doc(hidden)]
    pub fn apply(&self, pod: Pod, base: PathBuf) -> husk_node::PodHandle {
        (**self).apply(pod, base)
    }

    #[doc(hidden)]
    pub fn delete(&self, pod: &PodUid, grace_seconds: Option<i64>) {
        (**self).delete(pod, grace_seconds)
    }

    #[doc(hidden)]
    pub async fn pods(&self) -> Option<Vec<husk_node::PodState>> {
        (**self).pods().await
    }

    #[doc(hidden)]
    pub fn watch(&self) -> broadcast::Receiver<NodeUpdate> {
        (**self).watch()
    }

    #[doc(hidden)]
    pub fn node_name(&self) -> &str {
        (**self).node_name()
    }

    #[doc(hidden)]
    pub fn epoch(&self) -> SystemTime {
        (**self).epoch()
    }
}

impl crate::Configuration {
    #[doc(hidden)]
    #[deprecated(note = "has no effect: `daemon_options` passes these settings to the agent")]
    pub fn install_routes(&self, _: husk_images::internal::Helpers) {}
}
