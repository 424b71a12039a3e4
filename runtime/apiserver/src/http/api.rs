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

/// The Kubernetes API of a node. Clones share the same state.
#[derive(Clone)]
pub struct Api(Arc<Inner>);

struct Inner {
    registry: Registry,
    backend: Arc<dyn Backend>,
    shutdown: watch::Sender<bool>,
    checks: OnceLock<Vec<Check>>,
    authority: OnceLock<Arc<Authority>>,
    inspector: OnceLock<Arc<dyn Inspector>>,
    backups: OnceLock<Arc<dyn Backups>>,
    system_updates: OnceLock<Arc<dyn SystemUpdates>>,
    uploads: OnceLock<Arc<dyn Uploads>>,
    restarter: OnceLock<Restarter>,
    boards: Boards,
    local_access: LocalAccess,
    /// The credentials of the TLS listeners, for token reviews.
    credentials: OnceLock<Vec<Arc<Credentials>>>,
}

impl Api {
    /// Creates the API over an object store and the backend that runs the pods.
    pub fn new(objects: Objects, backend: Arc<dyn Backend>, node_info: NodeInfo) -> Self {
        let registry = Registry::new(objects, node_info);
        Self(Arc::new(Inner {
            registry,
            backend,
            shutdown: watch::Sender::new(false),
            checks: OnceLock::new(),
            authority: OnceLock::new(),
            inspector: OnceLock::new(),
            backups: OnceLock::new(),
            system_updates: OnceLock::new(),
            uploads: OnceLock::new(),
            restarter: OnceLock::new(),
            boards: Boards::default(),
            local_access: LocalAccess::default(),
            credentials: OnceLock::new(),
        }))
    }

    /// Adds checks to the health endpoints. Only the first call has an effect.
    #[must_use]
    pub fn with_checks(self, checks: Vec<Check>) -> Self {
        // Later calls are ignored.
        let _ = self.0.checks.set(checks);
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
        let _ = self.0.authority.set(authority);
        self
    }

    /// Sets the source of the node's facts for the status page. Only the first call has an effect.
    #[must_use]
    pub fn with_inspector(self, inspector: Arc<dyn Inspector>) -> Self {
        let _ = self.0.inspector.set(inspector);
        self
    }

    /// Serves `/husk/update`. Only the first call has an effect.
    pub fn set_system_updates(&self, updates: Arc<dyn SystemUpdates>) {
        let _ = self.0.system_updates.set(updates);
    }

    pub(crate) fn system_updates(&self) -> Option<&Arc<dyn SystemUpdates>> {
        self.0.system_updates.get()
    }

    pub(crate) fn backups(&self) -> &OnceLock<Arc<dyn Backups>> {
        &self.0.backups
    }

    pub(crate) fn uploads(&self) -> &OnceLock<Arc<dyn Uploads>> {
        &self.0.uploads
    }

    pub(crate) fn boards(&self) -> &Boards {
        &self.0.boards
    }

    pub(crate) fn local_access(&self) -> &LocalAccess {
        &self.0.local_access
    }

    pub(crate) fn restarter(&self) -> &OnceLock<Restarter> {
        &self.0.restarter
    }

    pub(crate) fn inspector(&self) -> Option<&Arc<dyn Inspector>> {
        self.0.inspector.get()
    }

    /// Maintains the built-in and the aggregated ClusterRoles, and in each namespace the ServiceAccount `default` and
    /// the ConfigMap `kube-root-ca.crt`, until the future is dropped. Returns at once if there is no authority.
    pub async fn run_access_controller(self) {
        if let Some(authority) = self.authority() {
            controller::run(self.objects(), authority.certificate()).await;
        }
    }

    pub(crate) fn authority(&self) -> Option<&Authority> {
        self.0.authority.get().map(|authority| &**authority)
    }

    pub(crate) fn set_credentials(&self, credentials: Vec<Arc<Credentials>>) {
        let _ = self.0.credentials.set(credentials);
    }

    /// Returns the token files of the TLS listeners.
    pub(crate) fn token_files(&self) -> impl Iterator<Item = &TokenFile> {
        self.0.credentials.get().into_iter().flatten().filter_map(|credentials| credentials.tokens.as_ref())
    }

    pub(crate) fn checks(&self) -> &[Check] {
        self.0.checks.get().map(Vec::as_slice).unwrap_or_default()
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
