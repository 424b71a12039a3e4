//! Plain data that describes a container or the node.

#[cfg(target_os = "linux")]
pub(crate) mod bounds;
#[cfg(target_os = "linux")]
pub(crate) mod conventions;
pub(crate) mod metering;
#[cfg(target_os = "linux")]
pub(crate) mod mount;
#[cfg(target_os = "linux")]
pub(crate) mod owner;
#[cfg(target_os = "linux")]
pub(crate) mod privileges;
pub(crate) mod well_known;
