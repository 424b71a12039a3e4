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

#[doc(hidden)]
#[deprecated(note = "use `husk_node::host::peripherals::config::AdcChannel`")]
pub type AdcChannel = husk_node::host::peripherals::config::AdcChannel;

#[doc(hidden)]
#[deprecated(note = "use `husk_node::host::peripherals::config::PeripheralConfiguration`")]
pub use husk_node::host::peripherals::config::PeripheralConfiguration as DeviceConfiguration;

#[doc(hidden)]
#[deprecated(note = "use `husk_node::host::peripherals::config::Direction`")]
pub use husk_node::host::peripherals::config::Direction;

#[doc(hidden)]
#[deprecated(note = "use `husk_node::host::peripherals::config::GpioLine`")]
pub type GpioLine = husk_node::host::peripherals::config::GpioLine;

#[doc(hidden)]
#[deprecated(note = "use `husk_node::host::peripherals::config::I2cBus`")]
pub type I2cBus = husk_node::host::peripherals::config::I2cBus;

#[doc(hidden)]
#[deprecated(note = "use `husk_node::host::peripherals::config::LineId`")]
pub use husk_node::host::peripherals::config::LineId;

#[doc(hidden)]
#[deprecated(note = "use `husk_node::host::peripherals::config::NamedPeripherals`")]
pub use husk_node::host::peripherals::config::NamedPeripherals as NamedDevices;

#[doc(hidden)]
#[deprecated(note = "use `husk_node::host::peripherals::config::PinState`")]
pub use husk_node::host::peripherals::config::PinState;

#[doc(hidden)]
#[deprecated(note = "use `husk_node::host::peripherals::config::PwmChannel`")]
pub type PwmChannel = husk_node::host::peripherals::config::PwmChannel;

#[doc(hidden)]
#[deprecated(note = "use `husk_node::host::peripherals::config::SerialPort`")]
pub type SerialPort = husk_node::host::peripherals::config::SerialPort;

#[doc(hidden)]
#[deprecated(note = "use `husk_node::host::peripherals::config::SpiChip`")]
pub type SpiChip = husk_node::host::peripherals::config::SpiChip;

#[doc(hidden)]
#[deprecated(note = "renamed to `Daemon`")]
pub type Device = crate::Daemon;

#[doc(hidden)]
#[deprecated(note = "renamed to `DaemonConfig`")]
pub type DeviceConfig = crate::DaemonConfig;

#[doc(hidden)]
#[deprecated(note = "renamed to `DaemonError`")]
pub use crate::DaemonError as DeviceError;

#[doc(hidden)]
#[deprecated(note = "use `husk_node::Peripherals`")]
pub type Devices = husk_node::Peripherals;

#[doc(hidden)]
#[deprecated(note = "use `husk_node::serial_port`")]
pub use husk_node::serial_port;

#[doc(hidden)]
#[deprecated(note = "use `husk_images::BuiltinImage`")]
pub type BuiltinImage = husk_images::BuiltinImage;

#[doc(hidden)]
#[deprecated(note = "use `husk_images::CAN_PULL`")]
pub const CAN_PULL: bool = husk_images::CAN_PULL;

#[doc(hidden)]
#[deprecated(note = "use `husk_images::Collected`")]
pub type Collected = husk_images::Collected;

#[doc(hidden)]
#[deprecated(note = "use `husk_images::Digest`")]
pub type Digest = husk_images::Digest;

#[doc(hidden)]
#[deprecated(note = "use `husk_images::ImageSource`")]
pub use husk_images::ImageSource;

#[doc(hidden)]
#[deprecated(note = "use `husk_images::ImageStore`")]
pub type ImageStore = husk_images::ImageStore;

#[doc(hidden)]
#[deprecated(note = "use `husk_images::ImageTable`")]
pub type ImageTable = husk_images::ImageTable;

#[doc(hidden)]
#[deprecated(note = "use `husk_images::ImagesConfig`")]
pub type ImagesConfig = husk_images::ImagesConfig;

#[doc(hidden)]
#[deprecated(note = "use `husk_images::Imported`")]
pub type Imported = husk_images::Imported;

#[doc(hidden)]
#[deprecated(note = "use `husk_images::InvalidName`")]
pub type InvalidName = husk_images::InvalidName;

#[doc(hidden)]
#[deprecated(note = "use `husk_images::Keyring`")]
pub type Keyring = husk_images::Keyring;

#[doc(hidden)]
#[deprecated(note = "use `husk_images::NoDigest`")]
pub type NoDigest = husk_images::NoDigest;

#[doc(hidden)]
#[deprecated(note = "use `husk_images::Progress`")]
pub type Progress = husk_images::Progress;

#[doc(hidden)]
#[deprecated(note = "use `husk_images::Pull`")]
pub type Pull = husk_images::Pull;

#[doc(hidden)]
#[deprecated(note = "use `husk_images::PullFailure`")]
pub type PullFailure = husk_images::PullFailure;

#[doc(hidden)]
#[deprecated(note = "use `husk_images::Puller`")]
pub type Puller = husk_images::Puller;

#[doc(hidden)]
#[deprecated(note = "use `husk_images::Reference`")]
pub type Reference = husk_images::Reference;

#[doc(hidden)]
#[deprecated(note = "use `husk_images::Registries`")]
pub type Registries = husk_images::Registries;

#[doc(hidden)]
#[deprecated(note = "use `husk_images::RegistryConfig`")]
pub type RegistryConfig = husk_images::RegistryConfig;

#[doc(hidden)]
#[deprecated(note = "use `husk_images::StoreError`")]
pub use husk_images::StoreError;

#[doc(hidden)]
#[deprecated(note = "use `husk_images::StoredImage`")]
pub type StoredImage = husk_images::StoredImage;

#[doc(hidden)]
#[deprecated(note = "use `husk_images::PullErrorKind`")]
pub use husk_images::PullErrorKind as WhyNot;

#[doc(hidden)]
#[deprecated(note = "use `husk_images::run_pull_worker`")]
pub use husk_images::run_pull_worker as pull_as_told;

#[doc(hidden)]
#[deprecated(note = "use `husk_node::KubeletConfig`")]
pub type AgentConfig = husk_node::KubeletConfig;

#[doc(hidden)]
#[deprecated(note = "use `husk_node::KubeletError`")]
pub use husk_node::KubeletError as AgentError;

#[doc(hidden)]
#[deprecated(note = "use `husk_node::RestoredState`")]
pub type Continuation = husk_node::RestoredState;

#[doc(hidden)]
#[deprecated(note = "use `husk_node::Checkpointer`")]
pub use husk_node::Checkpointer as Keeper;

#[doc(hidden)]
#[deprecated(note = "use `husk_node::NodeLimits`")]
pub type NodeLimits = husk_node::NodeLimits;

#[doc(hidden)]
#[deprecated(note = "use `husk_node::PodHandle`")]
pub type PodHandle = husk_node::PodHandle;

#[doc(hidden)]
#[deprecated(note = "use `husk_node::PodState`")]
pub type PodState = husk_node::PodState;

#[doc(hidden)]
#[deprecated(note = "use `husk_node::Restored`")]
pub type Restored = husk_node::Restored;

#[doc(hidden)]
#[deprecated(note = "use `husk_node::Metrics`")]
pub type Metrics = husk_node::Metrics;

#[doc(hidden)]
#[deprecated(note = "use `husk_node::NodeUpdate`")]
pub use husk_node::NodeUpdate as Notice;

#[doc(hidden)]
#[deprecated(note = "use `husk_node::check_open_files`")]
pub use husk_node::check_open_files;

#[doc(hidden)]
#[deprecated(note = "use `husk_node::PreflightError`")]
pub type Trouble = husk_node::PreflightError;

#[doc(hidden)]
#[deprecated(note = "use `husk_node::Process`")]
pub type Process = husk_node::Process;

#[doc(hidden)]
#[deprecated(note = "use `husk_node::MemoryReferences`")]
pub type MemoryReferences = husk_node::MemoryReferences;

#[doc(hidden)]
#[deprecated(note = "use `husk_node::References`")]
pub use husk_node::References;

#[doc(hidden)]
#[deprecated(note = "use `husk_node::MemoryQos`")]
pub type MemoryQos = husk_node::MemoryQos;

#[doc(hidden)]
#[deprecated(note = "use `husk_api::static_pod::PodName`")]
pub type PodName = husk_api::static_pod::PodName;

#[doc(hidden)]
#[deprecated(note = "use `husk_node::ContainerView`")]
pub type ContainerView = husk_node::ContainerView;

#[doc(hidden)]
#[deprecated(note = "use `husk_api::duration::ConfigDuration`")]
pub use husk_api::duration::ConfigDuration as Span;

#[doc(hidden)]
#[deprecated(note = "use `husk_node::shares`")]
pub use husk_node::shares;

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
