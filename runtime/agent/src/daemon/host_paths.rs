//! Completes `husk.allowedHostPaths` with the agent's private paths, and with the paths that are recorded as in use.

use std::path::PathBuf;

use husk_images::HostPaths;
use husk_store::Opened;

use super::{DaemonConfig, DaemonError};
use crate::backup::apply::is_restore_staged;
use crate::inspector::files::is_board;
use crate::state::host_paths::{self, Limit};

impl DaemonConfig {
    /// Returns the paths that pods may change, or `None` if those may be anywhere. It needs no open store.
    ///
    /// A recorded path cannot become a Landlock rule, because it may be a symlink, or be on a drive that arrives late.
    pub fn writable_host_paths(&self) -> Option<Vec<PathBuf>> {
        let data_dir = &self.node.data_dir;
        let rules = &self.node.host_paths;
        let is_configured = self.limit() == Limit::Configured;

        let is_complete = match host_paths::read_copy(data_dir) {
            _ if is_restore_staged(data_dir) => is_configured && is_board(),
            Some(recorded) => recorded.paths().all(|path| is_configured && rules.is_listed(path)),
            None => is_configured || !data_dir.join(super::open::STATE_FILE).exists(),
        };
        rules.allowed.clone().filter(|_| is_complete)
    }

    /// Completes the rules for the paths in pods, and records those in use if the node has no record yet.
    pub(super) async fn with_host_paths(mut self, opened: Opened) -> Result<(Self, Opened), DaemonError> {
        let completing = husk_util::task::spawn_blocking(move || {
            self.node.host_paths = self.host_paths(&opened);
            (self, opened)
        });
        completing.await.map_err(|error| DaemonError::Lost(error.to_string()))
    }

    fn host_paths(&self, opened: &Opened) -> HostPaths {
        let node = &self.node;
        let mut rules = self.node.host_paths.clone();
        rules.protect(&node.data_dir, &self.private_paths());

        let recorded = host_paths::load(&opened.store, opened.now, &node.data_dir, &rules, self.limit());
        rules.keep(recorded, &node.node_name);
        if self.limit() == Limit::Default {
            rules.allow_recorded();
        }
        rules
    }

    fn limit(&self) -> Limit {
        if self.file.husk.allowed_host_paths.is_some() { Limit::Configured } else { Limit::Default }
    }

    /// Returns the agent's directories and files, apart from the data directory and the manifests.
    fn private_paths(&self) -> Vec<PathBuf> {
        let husk = &self.file.husk;
        let cluster = self.file.cluster();
        #[cfg(feature = "cluster")]
        let cluster = self.cluster.as_ref().map_or(cluster, |joined| joined.settings.clone());

        let single = [
            Some(self.socket.clone()),
            self.config_file.clone(),
            self.node.cache_dir.clone(),
            self.secure_listen.as_ref().map(|(_, dir)| dir.clone()).or_else(|| husk.credentials_path.clone()),
            husk.registry_credentials.clone(),
            husk.microcontrollers.key.clone(),
            cluster.kubeconfig,
            cluster.bootstrap_kubeconfig,
            cluster.tls_private_key_file,
        ];
        let bundles = self.bundles.iter().flat_map(|bundles| bundles.keys.iter().chain([&bundles.folder]));
        let lists = bundles.chain(husk.registry_client_certificates.values()).cloned();
        single.into_iter().flatten().chain(lists).chain(husk_node::private_memory_paths()).collect()
    }
}
