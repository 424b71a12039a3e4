//! The paths that several parts of init use.

/// Mount point of the persistent data partition.
pub(crate) const DATA: &str = "/data";
/// The image's agent configuration.
pub(crate) const CONFIG: &str = "/etc/husk/config.yaml";
/// Mount point of the whole data partition on a verified system, where [`DATA`] is its encrypted directory.
pub(crate) const PARTITION: &str = "/run/partition";

/// Returns the root of the data partition.
pub(crate) fn partition_root() -> &'static std::path::Path {
    Some(std::path::Path::new(PARTITION)).filter(|path| path.exists()).unwrap_or(DATA.as_ref())
}

/// Returns the agent's data directory.
pub(crate) fn agent_data_dir() -> std::path::PathBuf {
    std::path::Path::new(DATA).join("husk")
}
