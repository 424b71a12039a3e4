//! Keeps the owners of a claim's files independent of the pod that has written them (META-07).
//!
//! Kubernetes does that with ID-mapped mounts, which many kernels of edge devices lack. Here the pods that mount a claim
//! have the same IDs instead.

use std::ffi::OsStr;
use std::io;
use std::os::fd::BorrowedFd;
use std::os::unix::ffi::OsStrExt as _;
use std::path::Path;

use husk_api::unused_volumes;
use k8s_openapi::api::core::v1::{Container, Pod, Volume};
use rustix::fs::{AtFlags, CWD, Gid, Uid};
use rustix::io::Errno;

use super::{Volumes, claims, usage, volumes};
use crate::references::References;
use crate::security::users::{IdScope, UserRange};

/// Returns the IDs that a pod with `hostUsers: false` needs for the volumes that it uses.
pub(crate) fn id_scope(pod: &Pod, references: &dyn References) -> IdScope {
    let spec = pod.spec.as_ref();
    if !claims::has_claims(spec) {
        return IdScope::Own;
    }

    let unused = unused_volumes(&pod.metadata, spec);
    let used = || volumes(spec).filter(|volume| !unused.contains(&volume.name.as_str()));
    let has_host_files = used().any(|volume| is_on_host(volume, pod, references))
        || husk_api::containers(spec).any(|container| is_path(container.image.as_deref()));

    match (used().any(claims::is_claim), has_host_files) {
        (false, _) => IdScope::Own,
        (true, false) => IdScope::Host,
        (true, true) => IdScope::Common,
    }
}

/// Returns the IDs of a container in a pod that has `range`.
///
/// They differ from the pod's only for an ephemeral container, which may bring files of the host into a pod that has
/// the host's IDs.
pub(crate) fn container_range(
    pod: &Pod,
    container: &Container,
    range: UserRange,
    references: &dyn References,
) -> UserRange {
    let spec = pod.spec.as_ref();
    if husk_api::containers(spec).any(|regular| regular.name == container.name) {
        return range;
    }

    let is_mounted = |volume: &&Volume| container.volume_mounts.iter().flatten().any(|mount| mount.name == volume.name);
    let has_host_files = is_path(container.image.as_deref())
        || volumes(spec).filter(is_mounted).any(|volume| is_on_host(volume, pod, references));

    if has_host_files { range.apart_from_host() } else { range }
}

/// Returns whether a volume may contain files that the node has not created for pods.
fn is_on_host(volume: &Volume, pod: &Pod, references: &dyn References) -> bool {
    volume.host_path.is_some()
        || volume.image.as_ref().is_some_and(|image| is_path(image.reference.as_deref()))
        || claims::is_claim(volume) && !claims::is_provisioned(volume, pod, references)
}

fn is_path(image: Option<&str>) -> bool {
    image.is_some_and(|name| name.starts_with(['.', '/']))
}

/// Gives a pod the volumes that it has filled under another range, before an upgrade of the agent.
pub(crate) fn adopt_pod_files(pod: &Pod, created: &Volumes, range: UserRange) {
    let owned = volumes(pod.spec.as_ref()).filter(|volume| {
        volume.host_path.is_none() && volume.image.is_none() && volume.persistent_volume_claim.is_none()
    });
    for volume in owned.filter_map(|volume| created.created.get(&volume.name)) {
        adopt(&volume.path, range);
    }
}

/// Gives the files of a volume to the same users and groups in `range`. As with `fsGroup`, a failure is only logged.
pub(super) fn adopt(volume: &Path, range: UserRange) {
    let mut failure = None;
    let walked = volume.canonicalize().and_then(|top| {
        adopt_entry(CWD, &top, range)?;
        if !top.is_dir() {
            return Ok(());
        }

        usage::visit(&top, &mut |dir, name| {
            let name = Path::new(OsStr::from_bytes(name.to_bytes()));
            failure = adopt_entry(dir, name, range).err().filter(|error| *error != Errno::NOENT).or(failure);
        })
    });

    if let Some(error) = walked.err().or(failure.map(io::Error::from)) {
        tracing::warn!(volume = %volume.display(), %error, "cannot give all files to the pod's users");
    }
}

/// Changes the owner of one file. One that has the right owner is not written, which spares the flash.
fn adopt_entry(dir: BorrowedFd<'_>, name: &Path, range: UserRange) -> Result<(), Errno> {
    let stat = rustix::fs::statat(dir, name, AtFlags::SYMLINK_NOFOLLOW)?;
    let [user, group] = [stat.st_uid, stat.st_gid].map(|id| Some(range.rebase(id)).filter(|new| *new != id));

    if user.is_none() && group.is_none() {
        return Ok(());
    }
    rustix::fs::chownat(dir, name, user.map(Uid::from_raw), group.map(Gid::from_raw), AtFlags::SYMLINK_NOFOLLOW)
}
