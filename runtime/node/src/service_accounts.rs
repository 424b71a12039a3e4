//! The ServiceAccounts of pods, and the directory with the token that containers use to call the API.

use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use husk_engine::Mount;
use husk_util::internal::{Durability, FileMode, Replacement};
use k8s_openapi::api::core::v1::{Pod, ServiceAccountTokenProjection};

use crate::references::References;
use crate::volumes::MemoryVolumes;

/// Path of the directory in containers.
const MOUNT_PATH: &str = Mount::SERVICE_ACCOUNT_DIR;
/// Name of the directory among the pod's volumes. It is not a valid volume name.
const DIR_NAME: &str = ".serviceaccount";
const FILES: [&str; 3] = ["ca.crt", "namespace", "token"];

/// A source of ServiceAccounts and their tokens. Its methods must not block.
///
/// [`References::changes`] must be notified when an account changes or a token needs to be replaced.
pub trait ServiceAccounts: Send + Sync + 'static {
    /// Returns a counter that increases whenever a ServiceAccount may have changed.
    fn version(&self) -> u64;
    /// Returns the PEM certificate with which pods verify the API.
    fn ca_certificate(&self) -> &str;
    /// Returns whether the pod's account has `automountServiceAccountToken: false`.
    fn disables_automount(&self, pod: &Pod) -> bool;
    /// Returns the names in the `imagePullSecrets` of the pod's account.
    fn pull_secrets(&self, pod: &Pod) -> Vec<String>;
    /// Returns the token for a projection or, without one, a token that is valid for as long as the pod exists. Returns
    /// `None` if the pod's account does not exist.
    fn token(&self, pod: &Pod, projection: Option<&ServiceAccountTokenProjection>) -> Option<String>;
}

/// Returns the source of accounts for a pod, or `None` for a static pod and on a node without an API.
pub(crate) fn accounts_for(pod: &Pod, references: &dyn References) -> Option<Arc<dyn ServiceAccounts>> {
    references.service_accounts().filter(|_| husk_api::static_pod::file(pod).is_none())
}

/// Returns whether a pod wants the directory. Its own setting takes precedence over its account's.
pub(crate) fn is_automounted(pod: &Pod, accounts: Option<&dyn ServiceAccounts>) -> bool {
    let own = pod.spec.as_ref().and_then(|spec| spec.automount_service_account_token);
    own.unwrap_or_else(|| !accounts.is_some_and(|accounts| accounts.disables_automount(pod)))
}

/// A pod's directory with `token`, `ca.crt` and `namespace`.
///
/// It is on a tmpfs if the node has one. The token does not expire, so the files change only with the account.
pub(crate) struct AccountDir {
    path: PathBuf,
    accounts: Arc<dyn ServiceAccounts>,
    /// The version of the accounts that the files reflect.
    version: AtomicU64,
    /// Serializes updates.
    writing: Mutex<()>,
}

impl AccountDir {
    /// Creates the directory in memory, or else in `pod_dir`.
    pub(crate) fn create(
        pod: &Pod,
        accounts: Arc<dyn ServiceAccounts>,
        memory: &MemoryVolumes,
        pod_dir: &Path,
    ) -> io::Result<Self> {
        let in_memory = memory.create_for_secrets(pod.metadata.uid.as_deref().unwrap_or_default());
        let on_disk = pod_dir.join("node");
        let mut dir = Self { path: PathBuf::new(), accounts, version: AtomicU64::new(0), writing: Mutex::new(()) };
        let mut result = Ok(());
        for parent in in_memory.into_iter().chain([on_disk.clone()]) {
            dir.path = parent.join(DIR_NAME);
            result = fs::create_dir_all(&dir.path)
                .and_then(|()| fs::set_permissions(&dir.path, Permissions::from_mode(0o755)))
                .and_then(|()| dir.write(pod));
            if result.is_ok() {
                break;
            }
        }
        if !dir.path.starts_with(&on_disk) {
            // An earlier run may have left the token on the disk. Usually there is nothing to remove.
            let _ = husk_engine::remove_tree(&on_disk.join(DIR_NAME));
        }
        result.map(|()| dir)
    }

    /// Returns whether a ServiceAccount has changed since the files were written.
    pub(crate) fn is_stale(&self) -> bool {
        self.version.load(Ordering::Relaxed) != self.accounts.version()
    }

    /// Rewrites the files if they are stale. After a failure they stay stale, so the next call retries.
    pub(crate) fn update(&self, pod: &Pod) {
        if self.is_stale()
            && let Err(error) = self.write(pod)
        {
            tracing::debug!(pod = pod.metadata.name, %error, "service account token not updated");
        }
    }

    /// Returns the mounts for a container that has the mounts `volumes`.
    pub(crate) fn mounts(&self, volumes: &[Mount]) -> Vec<Mount> {
        if !volumes.iter().any(|volume| Path::new(&volume.guest).starts_with(MOUNT_PATH)) {
            return vec![Mount::new(&self.path, MOUNT_PATH, true)];
        }
        // The files that no volume covers are mounted singly, so that they do not hide a volume's files.
        let is_covered = |guest: &str| volumes.iter().any(|volume| Path::new(guest).starts_with(&volume.guest));
        let files = FILES.iter().map(|name| Mount::new(self.path.join(name), format!("{MOUNT_PATH}/{name}"), true));
        files.filter(|file| !is_covered(&file.guest) && file.host.exists()).collect()
    }

    fn write(&self, pod: &Pod) -> io::Result<()> {
        let _writing = self.writing.lock().unwrap_or_else(PoisonError::into_inner);
        let version = self.accounts.version();
        let token = self.accounts.token(pod, None).filter(|_| is_automounted(pod, Some(&*self.accounts)));
        let contents = [Some(self.accounts.ca_certificate()), pod.metadata.namespace.as_deref(), token.as_deref()];
        for (name, content) in FILES.into_iter().zip(contents) {
            let path = self.path.join(name);
            match content {
                _ if fs::read(&path).ok().as_deref() == content.map(str::as_bytes) => {}
                None => fs::remove_file(path)?,
                Some(content) => {
                    let replacement = Replacement::new(&path, FileMode::Exact(0o644), Durability::Volatile);
                    replacement.via(self.path.join("..new")).write(content.as_bytes())?;
                }
            }
        }
        self.version.store(version, Ordering::Relaxed);
        Ok(())
    }
}

impl std::fmt::Debug for AccountDir {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("AccountDir").field("path", &self.path).finish_non_exhaustive()
    }
}
