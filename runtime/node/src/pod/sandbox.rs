//! The pod sandbox, which is created before the first container starts: volumes, an address and node-provided files.
//! Also defines the node-wide dependencies from which it is created.

use std::io;
use std::path::Path;
use std::sync::Arc;

use husk_engine::{MemoryDir, Quota};
use husk_images::{Images, Keyring};
use husk_util::Interner;
use k8s_openapi::api::core::v1::{Pod, PodSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

use crate::exemptions::Exemptions;
use crate::host::machine::ThisMachine;
use crate::host::peripherals::Peripherals;
use crate::net::addresses::Address;
use crate::net::node_files::NodeFiles;
use crate::pod_object::PodObject;
use crate::references::{References, accounts_for, references_for};
use crate::security::users::{IdScope, UserRange, Users, VolumeOwner};
use crate::service_accounts::{AccountDir, is_automounted};
use crate::volumes::{
    Drives, MemoryVolumes, MountedClaims, MountedImages, ScratchShare, VolumeContext, VolumeError, VolumeHistory,
    Volumes, adopt_pod_files, id_scope, quota_usage,
};

/// Maximum size to which containers can grow the node-provided files while those are in memory.
const MAX_FILES_IN_MEMORY: u64 = 256 << 10;

/// A pod's address and volumes.
#[derive(Debug)]
pub(crate) struct Sandbox {
    /// The pod's address.
    pub(crate) address: Arc<Address>,
    /// The pod's volumes.
    pub(crate) volumes: Volumes,
    /// The images that the pod mounts as volumes.
    pub(crate) images: MountedImages,
    /// The pod's range of user IDs, if it has its own user namespace.
    pub(crate) users: Option<UserRange>,
    /// The node-provided files, such as `/etc/hosts`.
    pub(crate) files: NodeFiles,
    /// The size limit of those files, if they are in memory.
    files_quota: Option<Arc<Quota>>,
    /// The pod's share of the node's disk.
    pub(crate) scratch: Arc<ScratchShare>,
    scratch_quota: Arc<Quota>,
    /// The directory with the token of the pod's ServiceAccount.
    pub(crate) account: Option<Arc<AccountDir>>,
    /// The place for the initial roots of containers while the disk accepts no files.
    pub(crate) roots: Arc<dyn MemoryDir>,
    /// Whether the pod has a directory on the disk.
    pub(crate) is_on_disk: bool,
    /// The mailboxes of the containers.
    pub(crate) mailboxes: std::sync::OnceLock<husk_engine::Mailboxes>,
}

/// The node-wide dependencies that are needed to create pods and start their containers.
#[derive(Clone)]
pub(crate) struct NodeDeps {
    /// The queue of pods that wait.
    pub(crate) backlog: crate::backlog::Backlog,
    /// The source of ConfigMaps, Secrets and Services.
    pub(crate) references: Arc<dyn References>,
    /// The image manager.
    pub(crate) images: Images,
    /// The machine's resources.
    pub(crate) machine: ThisMachine,
    /// The peripherals that pods can claim.
    pub(crate) devices: Peripherals,
    /// The allocator of user IDs, which determine file ownership.
    pub(crate) users: Users,
    /// The location of memory-backed volumes.
    pub(crate) memory: MemoryVolumes,
    /// The pods that need no pull, whatever their policy.
    pub(crate) prepared: super::preparation::PreparedPods,
    /// The claims that pods have mounted.
    pub(crate) claims: MountedClaims,
    /// The drives that the node expects.
    pub(crate) drives: Drives,
    /// The specs of recent pods, which replicas share.
    pub(crate) specs: Arc<Interner<PodSpec>>,
    /// The containers to which the defaults of Husk 0.6 apply.
    pub(crate) exemptions: Arc<Exemptions>,
}

impl NodeDeps {
    /// Returns the handle that resolves the images of a pod's containers.
    pub(crate) fn images_for(&self, metadata: &ObjectMeta, spec: Option<&PodSpec>) -> Images {
        self.images.for_pod(metadata, spec).with_former_aliases(self.exemptions.aliased_images(metadata, spec))
    }

    /// Returns the source in which a pod's references are resolved.
    pub(crate) fn references_for(&self, pod: &Pod) -> &dyn References {
        references_for(pod, &*self.references)
    }

    /// Returns the inputs from which a pod's volumes are created.
    pub(crate) fn volume_context<'a>(&'a self, pod: &'a Pod, images: &'a MountedImages) -> VolumeContext<'a> {
        VolumeContext {
            pod,
            images,
            references: self.references_for(pod),
            machine: &self.machine,
            memory: &self.memory,
            claims: &self.claims,
            drives: &self.drives,
            host_paths: self.images.host_paths(),
        }
    }

    /// Returns the registry credentials of a pod, and warnings about the Secrets that are missing or unreadable.
    pub(crate) fn pull_secrets(&self, pod: &Pod) -> (Keyring, Vec<String>) {
        super::pull_secrets::read(pod, self.references_for(pod))
    }

    /// Returns a counter that increases whenever a referenced object may have changed.
    pub(crate) fn references_version(&self) -> u64 {
        *self.references.changes().borrow()
    }
}

impl Sandbox {
    /// Creates the sandbox in the pod's directory. An error holds the reason and the message for an event.
    pub(crate) fn create(
        object: &PodObject,
        images: MountedImages,
        deps: &NodeDeps,
        address: impl FnOnce() -> io::Result<Arc<Address>>,
        resolv_conf: &str,
        dir: &Path,
        history: &mut VolumeHistory,
    ) -> Result<Self, (&'static str, String)> {
        let pod = &*object.to_pod();
        let failed = |message: String| ("FailedCreatePodSandBox", message);
        // The steps below would fall back to the disk, or omit a file, for the rest of the pod's life.
        husk_util::check_descriptors()
            .map_err(|error| failed(format!("cannot open files for the pod: {error}; raise the agent's limit")))?;

        super::directory::reuse(dir);
        let scope = id_scope(pod, deps.references_for(pod));
        let users = deps.users.range(pod, scope, dir);
        let users = users.map_err(|error| failed(format!("cannot allocate user IDs for the pod: {error}")))?;
        let (volume_context, owner) = (deps.volume_context(pod, &images), VolumeOwner::of(pod, users));
        let volumes =
            Volumes::make(volume_context, &dir.join("volumes"), owner, history).map_err(VolumeError::into_event)?;
        if let Some(range) = users.filter(|_| scope == IdScope::Host) {
            adopt_pod_files(pod, &volumes, range);
        }

        let address = address().map_err(|error| failed(format!("cannot allocate an address for the pod: {error}")))?;
        let accounts = accounts_for(pod, deps.references_for(pod));
        let is_automounted = is_automounted(pod, accounts.as_deref());
        let account = accounts.filter(|_| is_automounted);
        let account = account.map(|accounts| AccountDir::new(object, accounts, &deps.memory, dir));
        let is_on_disk = dir.exists();
        if let Some(account) = account.as_ref().filter(|_| is_on_disk) {
            account.remove_from_disk();
        }

        let on_disk = dir.join("node");
        let in_memory = deps.memory.create_for_job(pod, &on_disk, ".node");
        let files_quota = in_memory.clone().map(|dir| Arc::new(Quota::new(dir, MAX_FILES_IN_MEMORY, quota_usage)));
        let has_namespace_file = is_automounted && account.is_none();
        let files = NodeFiles::new(&in_memory.unwrap_or(on_disk), pod, address.ip(), resolv_conf, has_namespace_file);
        let (scratch, scratch_quota) = ScratchShare::with_quota(deps.machine.clone(), dir);
        Ok(Self {
            address,
            volumes,
            images,
            users,
            files,
            files_quota,
            scratch,
            scratch_quota,
            account,
            roots: deps.memory.roots(pod),
            mailboxes: Default::default(),
            is_on_disk,
        })
    }

    /// Ends all writes to the pod's directories, so that they can be removed.
    pub(crate) fn close(&self) {
        self.volumes.close();
        self.account.iter().for_each(|account| account.close());
    }

    /// Returns the size limits that apply to the pod's containers.
    pub(crate) fn quotas(&self) -> Vec<Arc<Quota>> {
        self.volumes.quotas().into_iter().chain(self.files_quota.clone()).chain([self.scratch_quota.clone()]).collect()
    }
}
