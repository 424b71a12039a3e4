//! State that all requests share.

use std::sync::{Arc, OnceLock};

use tokio::sync::watch;

use crate::access::authority::Authority;
use crate::access::controller;
use crate::access::token_file::TokenFile;
use crate::backend::{Backend, BoxFuture};
use crate::http::backup::Backups;
use crate::http::boards::Boards;
use crate::http::credentials::Credentials;
use crate::http::kubelet::device::Restarter;
use crate::http::serve::LocalAccess;
use crate::http::status_page::Inspector;
use crate::http::system_update::SystemUpdates;
use crate::http::uploads::Uploads;
use crate::objects::Objects;
use crate::registry::Registry;
use crate::registry::services::ServiceConfig;
use crate::resource::NodeInfo;
use crate::storage::StorageError;

/// The Kubernetes API of a node. Clones share the same state.
#[derive(Clone)]
pub struct Api(Arc<Inner>);

struct Inner {
    registry: Registry,
    backend: Arc<dyn Backend>,
    shutdown: watch::Sender<bool>,
    parts: Parts,
}

/// The optional parts of the API, which the node adds after its creation.
#[derive(Default)]
pub(super) struct Parts {
    checks: OnceLock<Vec<Check>>,
    authority: OnceLock<Arc<Authority>>,
    pub(super) inspector: OnceLock<Arc<dyn Inspector>>,
    pub(super) backups: OnceLock<Arc<dyn Backups>>,
    pub(super) system_updates: OnceLock<Arc<dyn SystemUpdates>>,
    pub(super) uploads: OnceLock<Arc<dyn Uploads>>,
    pub(super) restarter: OnceLock<Restarter>,
    pub(super) boards: Boards,
    pub(super) local_access: LocalAccess,
    /// The credentials of the TLS listeners, for token reviews.
    pub(super) credentials: OnceLock<Vec<Arc<Credentials>>>,
}

impl Api {
    /// Creates the API over an object store and the backend that runs the pods.
    pub fn new(objects: Objects, backend: Arc<dyn Backend>, node_info: NodeInfo) -> Self {
        let registry = Registry::new(objects, node_info);
        Self(Arc::new(Inner { registry, backend, shutdown: watch::Sender::new(false), parts: Parts::default() }))
    }

    /// Adds checks to the health endpoints. Only the first call has an effect.
    #[must_use]
    pub fn with_checks(self, checks: Vec<Check>) -> Self {
        let _ = self.parts().checks.set(checks);
        self
    }

    /// Sets the range of cluster IPs and the port of the Service `kubernetes`. Only the first call has an effect.
    #[must_use]
    pub fn with_services(self, config: ServiceConfig) -> Self {
        self.0.registry.set_service_config(config);
        self
    }

    /// Sets the authority that issues and verifies service account tokens. Only the first call has an effect.
    #[must_use]
    pub fn with_authority(self, authority: Arc<Authority>) -> Self {
        let _ = self.parts().authority.set(authority);
        self
    }

    /// Sets the source of the node's facts for the status page. Only the first call has an effect.
    #[must_use]
    pub fn with_inspector(self, inspector: Arc<dyn Inspector>) -> Self {
        let _ = self.parts().inspector.set(inspector);
        self
    }

    /// Serves `/husk/update`. Only the first call has an effect.
    pub fn set_system_updates(&self, updates: Arc<dyn SystemUpdates>) {
        let _ = self.parts().system_updates.set(updates);
    }

    pub(super) fn parts(&self) -> &Parts {
        &self.0.parts
    }

    /// Maintains the built-in and the aggregated ClusterRoles, and in each namespace the ServiceAccount `default` and
    /// the ConfigMap `kube-root-ca.crt`, until the future is dropped. Returns at once if there is no authority.
    pub async fn run_access_controller(self) {
        if let Some(authority) = self.authority() {
            controller::run(self.objects(), authority.certificate()).await;
        }
    }

    /// Writes the objects of [`run_access_controller`](Self::run_access_controller) once.
    pub async fn sync_access(&self) -> Result<(), StorageError> {
        let Some(authority) = self.authority() else { return Ok(()) };
        controller::sync_all(self.objects(), authority.certificate(), &mut false).await
    }

    pub(crate) fn authority(&self) -> Option<&Authority> {
        self.parts().authority.get().map(|authority| &**authority)
    }

    /// Returns the token files of the TLS listeners.
    pub(crate) fn token_files(&self) -> impl Iterator<Item = &TokenFile> {
        self.parts().credentials.get().into_iter().flatten().filter_map(|credentials| credentials.tokens.as_ref())
    }

    pub(crate) fn checks(&self) -> &[Check] {
        self.parts().checks.get().map(Vec::as_slice).unwrap_or_default()
    }

    /// Returns the object store.
    pub fn objects(&self) -> &Objects {
        self.0.registry.objects()
    }

    /// Returns the properties of the node.
    pub fn node_info(&self) -> &NodeInfo {
        self.0.registry.node_info()
    }

    /// Returns the registry, which writes objects with the same defaults and validation as a request.
    pub fn registry(&self) -> &Registry {
        &self.0.registry
    }

    pub(crate) fn backend(&self) -> &Arc<dyn Backend> {
        &self.0.backend
    }

    /// Ends all long-running requests: watches and followed logs.
    pub fn end(&self) {
        self.0.shutdown.send_replace(true);
    }

    /// Resolves when the server shuts down.
    pub(crate) async fn ended(&self) {
        // This cannot fail, because `self` owns the sender.
        let _ = self.0.shutdown.subscribe().wait_for(|ending| *ending).await;
    }
}

/// A named health check.
pub struct Check {
    /// Name of the check, as in `[+]NAME ok`.
    pub name: &'static str,
    /// Whether a restart could fix a failure. If so, the check is part of `/livez` and `/healthz` as well as `/readyz`.
    pub is_vital: bool,
    /// Runs the check and returns the reason if it fails.
    pub look: Box<dyn Fn() -> BoxFuture<Result<(), String>> + Send + Sync>,
}

impl Check {
    /// Creates a check that is part of `/readyz` only.
    pub fn readiness<F>(name: &'static str, run: impl Fn() -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = Result<(), String>> + Send + 'static,
    {
        Self { name, is_vital: false, look: Box::new(move || Box::pin(run())) }
    }

    /// Adds the check to `/livez` and `/healthz`, because a restart could fix its failure.
    #[must_use]
    pub fn also_for_liveness(self) -> Self {
        Self { is_vital: true, ..self }
    }
}
