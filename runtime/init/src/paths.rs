//! The paths that several parts of init use.

/// Mount point of the persistent data partition.
pub(crate) const DATA: &str = "/data";
/// The image's agent configuration.
pub(crate) const CONFIG: &str = "/etc/husk/config.yaml";
