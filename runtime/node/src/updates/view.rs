//! Details about a container that are reported with its pod's status but are not part of the lifecycle state machine's
//! `PodStatus`.

use std::sync::Arc;

use husk_api::containers;
use husk_core::Instant;
use husk_core::spec::ProbeKind;
use husk_util::SmallMap;
use k8s_openapi::api::core::v1::{
    Container, ContainerStatus, ContainerUser, LinuxContainerUser, PodSpec, PodStatus, VolumeMount, VolumeMountStatus,
};

use crate::ephemeral::ephemeral_containers;

/// Details about a container in addition to its status.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ContainerView {
    /// The container's name.
    pub name: String,
    /// The current verdict of each configured probe: whether it passes, or `None` if it has no result yet.
    pub verdicts: Vec<(ProbeKind, Option<bool>)>,
    /// The time at which the container's back-off ends, if it is in back-off.
    pub back_off_until: Option<Instant>,
    /// The user of the container's latest instance, if this agent knows it.
    pub user: Option<LinuxContainerUser>,
    /// The container's volume mounts.
    pub mounts: Vec<VolumeMountStatus>,
}

impl ContainerView {
    /// Returns the views for the containers of a pod that has been torn down.
    pub fn for_terminated(spec: Option<&PodSpec>) -> Arc<[Self]> {
        let all = containers(spec).cloned().chain(ephemeral_containers(spec));
        all.map(|container| Self { mounts: mounts(&container), name: container.name, ..Self::default() }).collect()
    }

    /// Fills in `user` and `volumeMounts` in a pod's status (STATE-05).
    pub fn complete(views: &[Self], status: &mut PodStatus) {
        let by_name: SmallMap<&str, &Self> = views.iter().map(|view| (&*view.name, view)).collect();
        for container in container_statuses(status) {
            let Some(view) = by_name.get(&*container.name) else { continue };
            container.volume_mounts = (!view.mounts.is_empty()).then(|| view.mounts.clone());
            // As upstream, a container without an instance has no user.
            let user = view.user.clone().filter(|_| container.container_id.is_some());
            container.user = user.map(|linux| ContainerUser { linux: Some(linux) });
        }
    }
}

/// Returns the statuses of all containers of a pod.
pub fn container_statuses(status: &mut PodStatus) -> impl Iterator<Item = &mut ContainerStatus> {
    let lists =
        [&mut status.init_container_statuses, &mut status.container_statuses, &mut status.ephemeral_container_statuses];
    lists.into_iter().flatten().flatten()
}

/// Returns a container's mount statuses. As upstream, `recursiveReadOnly` reflects the request, although every
/// read-only mount here is recursive.
pub(crate) fn mounts(container: &Container) -> Vec<VolumeMountStatus> {
    let mount = |mount: &VolumeMount| VolumeMountStatus {
        name: mount.name.clone(),
        mount_path: mount.mount_path.clone(),
        read_only: mount.read_only.filter(|read_only| *read_only),
        recursive_read_only: mount.read_only.unwrap_or(false).then(|| match mount.recursive_read_only.as_deref() {
            Some("Enabled" | "IfPossible") => "Enabled".to_owned(),
            _ => "Disabled".to_owned(),
        }),
        ..VolumeMountStatus::default()
    };
    container.volume_mounts.iter().flatten().map(mount).collect()
}
