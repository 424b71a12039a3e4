//! The directory with the token that containers use to call the API.

use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

use husk_engine::{DEFERRED_DIR, MemoryDir, Mount};
use husk_util::{Durability, FileMode, Replacement};
use k8s_openapi::api::core::v1::Pod;

use crate::pod_object::PodObject;
use crate::references::ServiceAccounts;
use crate::volumes::MemoryVolumes;

/// Path of the directory in containers.
const MOUNT_PATH: &str = Mount::SERVICE_ACCOUNT_DIR;
/// Name of the directory among the pod's volumes. It is not a valid volume name.
const DIR_NAME: &str = ".serviceaccount";
const FILES: [&str; 3] = ["ca.crt", "namespace", "token"];

/// Returns whether a pod wants the directory. Its own setting takes precedence over its account's.
pub(crate) fn is_automounted(pod: &Pod, accounts: Option<&dyn ServiceAccounts>) -> bool {
    let own = pod.spec.as_ref().and_then(|spec| spec.automount_service_account_token);
    own.unwrap_or_else(|| !accounts.is_some_and(|accounts| accounts.disables_automount(pod)))
}

/// A pod's directory with `token`, `ca.crt` and `namespace`.
///
/// It is created when a container first uses it, on a tmpfs if the node has one. The token does not expire, so the files
/// change only with the account.
pub(crate) struct AccountDir {
    pod: PodObject,
    accounts: Arc<dyn ServiceAccounts>,
    memory: MemoryVolumes,
    /// The path for a node that has no room in memory.
    on_disk: Box<Path>,
    /// The path, once the directory exists.
    path: OnceLock<PathBuf>,
    /// The version of the accounts that the files reflect.
    version: AtomicU64,
    /// Whether a failure to create the directory has been logged. A guest can repeat the attempt without limit.
    has_warned: AtomicBool,
    /// Whether the pod is being torn down. The lock also serializes writes.
    is_closed: Mutex<bool>,
}

impl MemoryDir for AccountDir {
    fn create(&self) -> io::Result<PathBuf> {
        let writing = self.lock()?;
        if let Some(path) = self.path.get() {
            return Ok(path.clone());
        }

        let pod = self.pod.to_pod();
        let fill = |dir: PathBuf| {
            fs::create_dir_all(&dir)?;
            fs::set_permissions(&dir, Permissions::from_mode(0o755))?;
            self.write(&pod, &dir).map(|()| dir)
        };
        let in_memory = self.memory.create_for_secrets(pod.metadata.uid.as_deref().unwrap_or_default());
        let path = in_memory.and_then(|dir| fill(dir.join(DIR_NAME))).or_else(|_| fill(self.on_disk.to_path_buf()));
        let path = path.inspect_err(|error| {
            if !self.has_warned.swap(true, Ordering::Relaxed) {
                tracing::warn!(pod = pod.metadata.name, %error, "cannot write the pod's token; check the node's disk");
            }
        })?;
        self.path.get_or_init(|| path.clone());
        drop(writing);

        // The kubelet has skipped this directory if the account changed during the write.
        self.update(&pod);
        Ok(path)
    }
}

impl AccountDir {
    /// Describes the directory of a pod, without creating it or issuing a token.
    pub(crate) fn new(
        pod: &PodObject,
        accounts: Arc<dyn ServiceAccounts>,
        memory: &MemoryVolumes,
        pod_dir: &Path,
    ) -> Arc<Self> {
        Arc::new(Self {
            pod: pod.without_status(),
            accounts,
            memory: memory.clone(),
            on_disk: pod_dir.join("node").join(DIR_NAME).into(),
            path: OnceLock::new(),
            version: AtomicU64::new(0),
            has_warned: AtomicBool::new(false),
            is_closed: Mutex::new(false),
        })
    }

    /// Removes the token that an earlier run of the agent may have left on the disk.
    pub(crate) fn remove_from_disk(&self) {
        // What remains is removed with the pod.
        let _ = husk_util::remove_tree(&self.on_disk);
    }

    /// Prevents further writes. The call of a killed guest could otherwise create the directory after its removal.
    pub(crate) fn close(&self) {
        if let Ok(mut is_closed) = self.lock() {
            *is_closed = true;
        }
    }

    /// Returns whether the files exist, and a ServiceAccount has changed since they were written.
    pub(crate) fn is_stale(&self) -> bool {
        self.path.get().is_some() && self.version.load(Ordering::Relaxed) != self.accounts.version()
    }

    /// Rewrites the files if they are stale. After a failure they stay stale, so the next call retries.
    pub(crate) fn update(&self, pod: &Pod) {
        if let Some(dir) = self.path.get().filter(|_| self.is_stale())
            && let Err(error) = self.lock().and_then(|_writing| self.write(pod, dir))
        {
            tracing::debug!(pod = pod.metadata.name, %error, "service account token not updated");
        }
    }

    /// Returns the mounts for a container that has the mounts `volumes`.
    pub(crate) fn mounts(&self, volumes: &[Mount]) -> Vec<Mount> {
        if !volumes.iter().any(|volume| Path::new(&volume.guest).starts_with(MOUNT_PATH)) {
            return vec![Mount::new(DEFERRED_DIR, MOUNT_PATH, true)];
        }
        // The files that no volume covers are mounted singly, so that they do not hide a volume's files.
        let is_covered = |guest: &str| volumes.iter().any(|volume| Path::new(guest).starts_with(&volume.guest));
        let mount = |name: &str| {
            let guest = Some(format!("{MOUNT_PATH}/{name}")).filter(|guest| !is_covered(guest))?;
            // A full disk must not keep a pod from being restored, so it then runs without a token.
            Some(Mount::new(self.create().ok()?.join(name), guest, true))
        };
        FILES.into_iter().filter_map(mount).filter(|file| file.host.exists()).collect()
    }

    fn lock(&self) -> io::Result<MutexGuard<'_, bool>> {
        let is_closed = self.is_closed.lock().unwrap_or_else(PoisonError::into_inner);
        if *is_closed { Err(io::ErrorKind::NotFound.into()) } else { Ok(is_closed) }
    }

    fn write(&self, pod: &Pod, dir: &Path) -> io::Result<()> {
        let version = self.accounts.version();
        let token = self.accounts.token(pod, None).filter(|_| is_automounted(pod, Some(&*self.accounts)));
        let contents = [Some(self.accounts.ca_certificate()), pod.metadata.namespace.as_deref(), token.as_deref()];
        for (name, content) in FILES.into_iter().zip(contents) {
            let path = dir.join(name);
            match content {
                _ if fs::read(&path).ok().as_deref() == content.map(str::as_bytes) => {}
                None => fs::remove_file(path)?,
                Some(content) => {
                    let replacement = Replacement::new(&path, FileMode::Exact(0o644), Durability::Volatile);
                    replacement.via(dir.join("..new")).write(content.as_bytes())?;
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

#[cfg(test)]
mod tests {
    use k8s_openapi::api::core::v1::ServiceAccountTokenProjection;

    use super::*;

    /// Accounts whose tokens are numbered from 1.
    #[derive(Default)]
    struct Accounts {
        version: AtomicU64,
        issued: AtomicU64,
    }

    impl ServiceAccounts for Accounts {
        fn version(&self) -> u64 {
            self.version.load(Ordering::Relaxed)
        }

        fn ca_certificate(&self) -> &str {
            "ca"
        }

        fn disables_automount(&self, _: &Pod) -> bool {
            false
        }

        fn pull_secrets(&self, _: &Pod) -> Vec<String> {
            Vec::new()
        }

        fn token(&self, _: &Pod, _: Option<&ServiceAccountTokenProjection>) -> Option<String> {
            Some((self.issued.fetch_add(1, Ordering::Relaxed) + 1).to_string())
        }
    }

    #[test]
    fn token_is_issued_at_first_use_and_never_after_teardown() {
        let temp = tempfile::tempdir().expect("a directory");
        let accounts = Arc::new(Accounts::default());
        let mut pod = Pod::default();
        pod.metadata.uid = Some("u-1".into());
        let object = PodObject::new(pod.clone(), &Default::default());
        let dir = AccountDir::new(&object, accounts.clone(), &MemoryVolumes::none(), temp.path());
        let token = || fs::read_to_string(dir.create().expect("created").join("token")).expect("a token");
        let change_account = || {
            accounts.version.fetch_add(1, Ordering::Relaxed);
            dir.update(&pod);
            accounts.issued.load(Ordering::Relaxed)
        };

        assert_eq!(dir.mounts(&[]).len(), 1);
        assert!(dir.mounts(&[Mount::new(temp.path(), MOUNT_PATH, true)]).is_empty());
        assert_eq!((change_account(), dir.path.get()), (0, None));

        assert_eq!([token(), token()], ["1", "1"]);
        assert_eq!((change_account(), token()), (2, "2".into()));

        dir.close();
        assert_eq!(change_account(), 2);
        assert!(dir.create().is_err());
    }

    #[test]
    fn failed_creation_warns_and_is_retried() {
        let temp = tempfile::tempdir().expect("a directory");
        let obstacle = temp.path().join("node");
        fs::write(&obstacle, "").expect("written");

        let mut pod = Pod::default();
        // No directory can have this name, which rules out the tmpfs.
        pod.metadata.uid = Some("u".repeat(256));
        let object = PodObject::new(pod, &Default::default());
        let dir = AccountDir::new(&object, Arc::new(Accounts::default()), &MemoryVolumes::none(), temp.path());

        assert!(dir.create().is_err());
        assert!(dir.has_warned.load(Ordering::Relaxed));

        fs::remove_file(obstacle).expect("removed");
        assert!(dir.create().expect("created").join("token").exists());
    }
}
