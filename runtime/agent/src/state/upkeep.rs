//! Verifies and repairs the agent's files, at the start and periodically.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use husk_apiserver::{Credentials, Objects};
use husk_store::Store;
use husk_store::internal::{self as store, Finding};
use husk_util::internal::spare::{self, Removal};
use husk_util::internal::{idle, run_blocking, supervise};
use tokio::time::Instant;

use crate::DaemonConfig;
use crate::node_events::{self, NodeEvent};

/// Interval at which credentials are checked and repairs are reported.
const POLL_INTERVAL: Duration = Duration::from_secs(30);
/// Interval at which the store and the image index are verified.
const VERIFY_INTERVAL: Duration = Duration::from_secs(3600);
/// Maximum delay between attempts to complete a copy of the store.
const MAX_BACKOFF: Duration = Duration::from_secs(600);

/// The locations of the files that have spares.
#[derive(Clone)]
pub(crate) struct ProtectedFiles {
    data_dir: PathBuf,
    credentials: Option<PathBuf>,
}

impl ProtectedFiles {
    pub(crate) fn new(config: &DaemonConfig) -> Self {
        let credentials = config.secure_listen.as_ref().map(|(_, dir)| dir.clone());
        Self { data_dir: config.node.data_dir.clone(), credentials }
    }

    /// Repairs all files, and updates their spares.
    pub(crate) fn protect(&self) {
        self.protect_credentials();
        if let Err(error) = husk_images::internal::protect_images(&self.data_dir) {
            tracing::warn!(%error, "cannot verify the image store");
        }
    }

    fn protect_credentials(&self) {
        // A mistyped new key is left for the user to correct.
        let has_key = |text: &str| text.split_whitespace().any(is_256_bits);
        spare::protect(&self.data_dir.join("state.key"), Removal::IsDamage, has_key);
        spare::protect(&self.data_dir.join("authority.pem"), Removal::IsIntended, is_pem);
        protect_cluster_credentials(&self.data_dir);

        let Some(dir) = &self.credentials else { return };
        let pair = [Credentials::CERTIFICATE, Credentials::KEY].map(|name| dir.join(name));
        // `husk kubeconfig` creates a new pair if both are removed.
        let removal = if pair.iter().any(|path| path.exists()) { Removal::IsDamage } else { Removal::IsIntended };
        pair.iter().for_each(|path| spare::protect(path, removal, is_pem));
        let is_list = |text: &str| text.len() <= 64 || text.contains(char::is_whitespace);
        spare::protect(&dir.join(Credentials::TOKENS), Removal::IsIntended, is_list);
    }
}

/// Repairs the credentials of a node that has joined a cluster, and updates their spares.
pub fn protect_cluster_credentials(data_dir: &Path) {
    let dir = data_dir.join("cluster");
    let is_kubeconfig = |text: &str| text.contains("clusters") && text.contains("users");
    spare::protect(&dir.join("kubeconfig"), Removal::IsDamage, is_kubeconfig);
    spare::protect(&dir.join("recovery"), Removal::IsIntended, is_kubeconfig);
    spare::protect(&dir.join("join"), Removal::IsIntended, |text| text.contains(' '));
    spare::protect(&dir.join("authorities"), Removal::IsIntended, |text| text.ends_with('}'));
    spare::protect(&dir.join("node-password"), Removal::IsIntended, is_256_bits);
    spare::protect(&dir.join("kubelet-server-current.pem"), Removal::IsIntended, is_pem);
}

fn is_256_bits(word: &str) -> bool {
    word.len() == 64 && word.bytes().all(|digit| digit.is_ascii_hexdigit())
}

fn is_pem(text: &str) -> bool {
    text.contains("-----END") && text.matches("-----BEGIN").count() == text.matches("-----END").count()
}

/// Returns the events for the repairs since the last call. Waits for a running transaction.
pub(crate) fn events(store: &Store) -> Vec<NodeEvent> {
    let of_store = store::findings(store).into_iter().map(|finding| {
        let (reason, message) = match finding {
            Finding::Repaired(message) => ("StateRepaired", message),
            Finding::Unprotected(message) => ("StateCopyFailed", message),
        };
        tracing::warn!("{message}");
        NodeEvent::warning(reason, message)
    });
    let of_files = spare::take_repairs().into_iter().map(|path| {
        NodeEvent::warning("StateRepaired", format!("{}: repaired a damaged or missing file", path.display()))
    });
    of_store.chain(of_files).collect()
}

/// Runs for the lifetime of the agent.
pub(crate) async fn run(files: ProtectedFiles, store: Arc<Store>, objects: Objects, node: String) {
    supervise("upkeep", || verify_periodically(&files, &store, &objects, &node)).await;
}

async fn verify_periodically(files: &ProtectedFiles, store: &Arc<Store>, objects: &Objects, node: &str) {
    let mut verified = Instant::now();
    let mut backoff = POLL_INTERVAL;
    loop {
        idle(tokio::time::sleep(POLL_INTERVAL)).await;

        let age = verified.elapsed();
        let files = files.clone();
        let store = store.clone();
        let checked = run_blocking(move || {
            let is_due = age >= if store::needs_maintenance(&store) { backoff } else { VERIFY_INTERVAL };
            if is_due {
                store::maintain(&store);
                files.protect();
            } else {
                files.protect_credentials();
            }
            (is_due, events(&store))
        });
        let Ok((is_verified, events)) = checked.await else { continue };

        if is_verified {
            verified = Instant::now();
            backoff = if age >= VERIFY_INTERVAL { POLL_INTERVAL } else { (backoff * 2).min(MAX_BACKOFF) };
        }
        node_events::record(objects, node, events).await;
    }
}
