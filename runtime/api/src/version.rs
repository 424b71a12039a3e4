//! The version of Kubernetes that Husk implements. Every version that Husk reports or documents derives from it.

/// Minor version of Kubernetes 1 whose pod behaviour, validation and feature gates Husk follows.
pub const KUBERNETES_MINOR: u32 = 36;

/// Returns the version that `/version` and a node's `kubeletVersion` report for this version of Husk.
pub fn git_version(husk_version: &str) -> String {
    format!("v1.{KUBERNETES_MINOR}.0+husk-{husk_version}")
}
