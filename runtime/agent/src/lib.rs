//! The node agent as a library. It drives the lifecycle core with real containers, volumes, addresses, probes and
//! hooks.
//!
//! [`LocalNode`] accepts pods, executes the actions of `husk_core::Node` and publishes what happens as [`Notice`]s.

mod addresses;
mod backend;
pub mod bundle;
mod clock;
mod config;
mod debugging;
mod device;
mod devices;
mod driver;
mod hints;
mod histories;
mod hooks;
mod images;
mod instance;
mod local;
mod logs;
mod machine;
mod measures;
mod metrics;
mod node_files;
mod notice;
mod open_files;
mod paths;
mod pod;
mod preflight;
mod probes;
mod process;
mod references;
mod sandbox;
mod security;
pub mod shares;
mod start;
mod static_pods;
mod target_view;
mod task;
mod upkeep;
mod users;
mod view;
mod volumes;

pub use backend::Containers;
pub use config::{
    AdcChannel, AgentConfiguration, ConfigurationError, CrashLoopBackOff, DeviceConfiguration, Direction, GpioLine,
    HuskConfiguration, I2cBus, LineId, MemoryReservationPolicy, Metering, NamedDevices, PinState, PwmChannel,
    SerialPort, Span, SpiChip, UserNamespaces,
};
pub use device::{Device, DeviceConfig, DeviceError, Reconfiguration};
pub use devices::{Devices, serial_port};
pub use images::{
    BuiltinImage, CAN_PULL, Collected, Digest, ImageSource, ImageStore, ImageTable, ImagesConfig, Imported,
    InvalidName, Keyring, NoDigest, Progress, Pull, PullFailure, Puller, Reference, Registries, RegistryConfig,
    StoreError, StoredImage, WhyNot, pull_as_told,
};
pub use local::{AgentConfig, AgentError, Continuation, Keeper, LocalNode, NodeLimits, PodHandle, PodState, Restored};
pub use metrics::Metrics;
pub use notice::Notice;
pub use open_files::check_open_files;
pub use paths::{default_data_dir, default_socket};
pub use preflight::Trouble;
pub use process::Process;
pub use references::{MemoryReferences, References};
pub use shares::MemoryQos;
pub use static_pods::{ManifestProblem, PodName, StaticPods, StaticPodsConfig};
pub use view::ContainerView;
