//! The integration tests of `husk-agent`.

#[cfg(feature = "cluster")]
mod cluster;
mod config_files;
mod containers;
mod differential;
mod embedding;
mod static_pods;
