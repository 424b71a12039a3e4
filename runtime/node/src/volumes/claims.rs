//! `persistentVolumeClaim` and `ephemeral` volumes.

use std::collections::BTreeMap;
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::{fs, io};

use husk_api::{storage, unused_volumes};
use husk_engine::Quota;
use k8s_openapi::api::core::v1::{Pod, PodSpec, Volume};

use super::fs_group::{self, ChangePolicy};
use super::host_path::HostPath;
use super::{
    FieldError, Problem, VolumeContext, VolumeHistory, create_private_dir, empty_dir, host_path, lost, markers, owners,
    usage,
};
use crate::references::References;
use crate::references::bound::{BoundClaim, ClaimError, Origin};
use crate::security::users::VolumeOwner;

/// The quotas of the claims that pods have mounted, by the namespace and the name of the claim.
#[derive(Clone, Debug, Default)]
pub(crate) struct MountedClaims(Arc<Mutex<QuotasByClaim>>);

type QuotasByClaim = BTreeMap<(String, String), Weak<Quota>>;

/// A claim that one pod has mounted.
pub(super) struct MountedClaim {
    /// The path as the volume specifies it.
    pub(super) source: PathBuf,
    pub(super) path: PathBuf,
    /// The descriptor to which `path` refers, if any.
    pub(super) held: Option<Arc<OwnedFd>>,
    /// The size limit. A volume that is a single file has none.
    pub(super) quota: Option<Arc<Quota>>,
}

impl MountedClaims {
    /// Returns the namespace, the name and the quota of each mounted claim.
    pub(crate) fn all(&self) -> Vec<(String, String, Arc<Quota>)> {
        let claims = self.lock();
        let live = claims.iter().filter_map(|((namespace, name), quota)| Some((namespace, name, quota.upgrade()?)));
        live.map(|(namespace, name, quota)| (namespace.clone(), name.clone(), quota)).collect()
    }

    fn lock(&self) -> MutexGuard<'_, QuotasByClaim> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Returns whether a volume refers to a claim.
pub(super) fn is_claim(volume: &Volume) -> bool {
    volume.persistent_volume_claim.is_some() || volume.ephemeral.is_some()
}

/// Returns the namespace and the name of a volume's claim.
fn claim_of(volume: &Volume, pod: &Pod) -> (String, String) {
    let namespace = pod.metadata.namespace.as_deref().unwrap_or(husk_api::DEFAULT_NAMESPACE);
    let name = match &volume.persistent_volume_claim {
        Some(source) => source.claim_name.clone(),
        None => format!("{}-{}", pod.metadata.name.as_deref().unwrap_or_default(), volume.name),
    };
    (namespace.to_owned(), name)
}

/// Returns whether an `ephemeral` volume is a directory of its pod, because no controller creates claims.
fn is_pod_owned(volume: &Volume, references: &dyn References) -> bool {
    volume.ephemeral.is_some() && !references.creates_ephemeral_claims()
}

fn unschedulable(why: &str) -> Problem {
    Problem::Unschedulable(why.to_owned())
}

/// Returns the message with which upstream's scheduler reports a reason.
pub(super) fn scheduler_message(why: &str) -> String {
    format!("0/1 nodes are available: {why}.")
}

fn resolve(volume: &Volume, pod: &Pod, references: &dyn References) -> Result<BoundClaim, Problem> {
    let (namespace, name) = claim_of(volume, pod);
    let claim = references.claim(&namespace, &name).map_err(|error| match error {
        ClaimError::NotFound if volume.ephemeral.is_some() => unschedulable(&format!(
            "waiting for ephemeral volume controller to create the persistentvolumeclaim {name:?}"
        )),
        ClaimError::NotFound => unschedulable(&format!("persistentvolumeclaim {name:?} not found")),
        ClaimError::Unbound => unschedulable("pod has unbound immediate PersistentVolumeClaims"),
        ClaimError::Unschedulable(why) => unschedulable(&why),
        ClaimError::Unmountable(why) => Problem::Unmountable(("", why)),
    })?;
    if volume.ephemeral.is_some() && claim.controller_uid != pod.metadata.uid {
        let pod = pod.metadata.name.as_deref().unwrap_or_default();
        let why = format!("PVC {namespace}/{name} was not created for pod {namespace}/{pod} (pod is not owner)");
        return Err(unschedulable(&why));
    }
    Ok(claim)
}

/// Returns whether a volume's claim is known to be in a directory that the node has created.
pub(super) fn is_provisioned(volume: &Volume, pod: &Pod, references: &dyn References) -> bool {
    is_pod_owned(volume, references) || resolve(volume, pod, references).is_ok_and(|claim| claim.origin == Origin::Node)
}

/// Returns whether a pod has a volume that refers to a claim.
pub(crate) fn has_claims(spec: Option<&PodSpec>) -> bool {
    super::volumes(spec).any(is_claim)
}

/// Returns the message of upstream's scheduler if a claim keeps the pod from being admitted. [`mount`] repeats these
/// checks, because a claim can change after the admission.
pub(crate) fn claim_problem(pod: &Pod, references: &dyn References, pod_dir: &Path) -> Option<String> {
    let check = |volume: &Volume| {
        let claim = resolve(volume, pod, references)?;
        let is_acquired = markers::exists(pod_dir, &claim.uid);
        if is_acquired { Ok(()) } else { check_available(&claim, volume, pod, pod_dir) }
    };
    super::volumes(pod.spec.as_ref()).filter(|volume| is_claim(volume) && !is_pod_owned(volume, references)).find_map(
        |volume| match check(volume) {
            Err(Problem::Unschedulable(why)) => Some(scheduler_message(&why)),
            _ => None,
        },
    )
}

/// Returns the error that [`mount`] would report for a missing claim or directory.
pub(super) fn check(volume: &Volume, context: VolumeContext<'_>) -> Result<(), FieldError> {
    if is_pod_owned(volume, context.references) {
        return Ok(());
    }
    let claim = resolve(volume, context.pod, context.references).map_err(|problem| {
        let (Problem::Unschedulable(why) | Problem::Unmountable((_, why))) = problem;
        ("persistentVolumeClaim.claimName", why.trim_end_matches('.').to_owned())
    })?;
    host_path::check(&claim.source, claim.origin, context).map(drop).map_err(|(_, why)| ("", why))
}

/// Mounts the claim of a volume. `volumes_dir` holds the volumes that the pod owns.
pub(super) fn mount(
    volume: &Volume,
    context: VolumeContext<'_>,
    volumes_dir: &Path,
    owner: VolumeOwner,
    history: &mut VolumeHistory,
) -> Result<MountedClaim, Problem> {
    let failed = |path: &Path, error: io::Error| ("", format!("cannot prepare {}: {error}", path.display()));
    let (source, HostPath { path, held }, size) = if is_pod_owned(volume, context.references) {
        let path = volumes_dir.join(&volume.name);
        let created =
            create_private_dir(volumes_dir).and_then(|()| empty_dir::create(&path, &Default::default(), owner));
        created.map_err(|error| failed(&path, error))?;
        (path.clone(), HostPath { path, held: None }, template_bytes(volume))
    } else {
        let claim = resolve(volume, context.pod, context.references)?;
        let pod_dir = volumes_dir.parent().unwrap_or(volumes_dir);
        // After a restart of the agent, the files keep the modes that the pod has given them.
        let is_repeated = markers::exists(pod_dir, &claim.uid);
        let policy = if is_repeated { ChangePolicy::OnRootMismatch } else { ChangePolicy::from_pod(context.pod) };

        acquire(&claim, volume, context, pod_dir)?;
        let source = PathBuf::from(&claim.source.path);
        context.drives.check_mounted(&source, &source, context.pod, history.waited()).map_err(|why| ("", why))?;
        if claim.origin == Origin::Node {
            history.warnings.extend(lost::replace_if_missing(&source).map_err(|error| failed(&source, error))?);
        }

        let HostPath { path, held } =
            host_path::create(&claim.source, claim.origin, context).map_err(|(_, why)| ("", why))?;
        let is_read_only = volume.persistent_volume_claim.as_ref().is_some_and(|source| source.read_only == Some(true));
        let unused = unused_volumes(&context.pod.metadata, context.pod.spec.as_ref());
        let is_written = !is_read_only && !unused.contains(&volume.name.as_str());

        // In any other directory, high IDs may be those of real users. A pod from before an upgrade still has its own
        // range, into which it must not move the files of other pods.
        let is_adopted = is_written && claim.origin == Origin::Node;
        if let Some(range) = owner.range().filter(|range| is_adopted && !range.is_recorded_on(pod_dir)) {
            owners::adopt(&path, range);
        }
        if let Some(group) = owner.host_group().filter(|_| claim.applies_fs_group && is_written) {
            fs_group::apply(&path, group, policy)
                .and_then(|()| owner.claim_for_range(&path))
                .map_err(|error| failed(&path, error))?;
        }
        (source, HostPath { path, held }, claim.capacity)
    };
    let resolved = fs::canonicalize(&path).map_err(|error| failed(&path, error))?;
    let quota = resolved.is_dir().then(|| shared_quota(volume, context, &resolved, size));
    Ok(MountedClaim { source, path: if held.is_some() { path } else { resolved }, held, quota })
}

/// Applies the current capacity of a volume's claim.
pub(super) fn update(volume: &Volume, context: VolumeContext<'_>, quota: &Quota) {
    if let Ok(claim) = resolve(volume, context.pod, context.references) {
        quota.set_limit(claim.capacity);
    }
}

fn template_bytes(volume: &Volume) -> u64 {
    let template = volume.ephemeral.as_ref().and_then(|source| source.volume_claim_template.as_ref());
    let request = template.and_then(|template| template.spec.resources.as_ref()?.requests.as_ref()?.get("storage"));
    request.map_or(0, |quantity| storage::bytes(&quantity.0.as_str().into()))
}

/// Checks that the pod may use the claim, and writes its marker.
fn acquire(claim: &BoundClaim, volume: &Volume, context: VolumeContext<'_>, pod_dir: &Path) -> Result<(), Problem> {
    // The lock keeps two pods from acquiring an exclusive claim at the same time.
    let guard = context.claims.lock();
    if markers::exists(pod_dir, &claim.uid) {
        return Ok(());
    }
    check_available(claim, volume, context.pod, pod_dir)?;
    let file = markers::create(pod_dir, &claim.uid);
    drop(guard);

    // After an error, the marker still counts until the next boot, and the pod then acquires the claim again.
    let _ = file.map(|file| file.sync_all());
    Ok(())
}

/// Checks that a pod which has no marker for the claim may start to use it.
fn check_available(claim: &BoundClaim, volume: &Volume, pod: &Pod, pod_dir: &Path) -> Result<(), Problem> {
    let created = pod.metadata.creation_timestamp.as_ref().map(|time| time.0);
    if claim.deleted_at.is_some_and(|deleted| created.is_none_or(|created| created >= deleted)) {
        let (_, name) = claim_of(volume, pod);
        return Err(unschedulable(&format!("persistentvolumeclaim {name:?} is being deleted")));
    }
    if claim.is_exclusive && markers::is_marked_in(pod_dir.parent().unwrap_or(pod_dir), &claim.uid) {
        return Err(unschedulable(
            "1 node(s) unavailable due to PersistentVolumeClaim with ReadWriteOncePod access mode already in-use \
                 by another pod",
        ));
    }
    Ok(())
}

/// Returns the quota that all pods of a claim share.
fn shared_quota(volume: &Volume, context: VolumeContext<'_>, path: &Path, size: u64) -> Arc<Quota> {
    let mut claims = context.claims.lock();
    claims.retain(|_, quota| quota.strong_count() > 0);
    let entry = claims.entry(claim_of(volume, context.pod)).or_default();
    let known = entry.upgrade().filter(|quota| quota.root() == path);
    let quota = known.unwrap_or_else(|| Arc::new(Quota::new(path.to_owned(), size, usage::quota_usage)));
    quota.set_limit(size);
    *entry = Arc::downgrade(&quota);
    quota
}
