//! Snapshots of pod state for observers.

use std::sync::Arc;

use husk_core::io::PodUid;
use husk_core::spec::{ContainerSpec, ProbeKind};
use husk_core::status::PodStatus;

use super::Driver;
use crate::updates::NodeUpdate;
use crate::updates::pod_state::PodState;
use crate::updates::view::{self, ContainerView};

impl Driver {
    /// Returns the current state of a pod.
    pub(super) fn state(&self, uid: &PodUid) -> Option<PodState> {
        Some(PodState {
            uid: uid.clone(),
            pod: self.pods.get(uid)?.pod.to_pod(),
            status: self.whole_status(uid),
            views: self.views(uid),
            deletion: self.node.deletion(uid),
        })
    }

    /// Returns a status update with a pod's current state.
    pub(super) fn status_of(&self, pod: PodUid) -> Option<NodeUpdate> {
        let status = self.whole_status(&pod)?;
        let views = self.views(&pod);
        Some(NodeUpdate::Status { at: self.now(), status, deletion: self.node.deletion(&pod), views, pod })
    }

    /// Returns the core's status of a pod, with the conditions about its guests.
    fn whole_status(&self, pod: &PodUid) -> Option<Arc<PodStatus>> {
        let mut status = self.node.status(pod)?.clone();
        if let Some(guest) = self.pods.get(pod).and_then(|local| local.guest_conditions.as_ref()) {
            status.conditions.extend_from_slice(&guest.shown);
        }
        Some(Arc::new(status))
    }

    fn views(&self, pod: &PodUid) -> Arc<[ContainerView]> {
        let containers = self.node.spec(pod).into_iter().flat_map(|spec| spec.all_containers());
        containers.map(|(_, container)| self.view(pod, container)).collect()
    }

    fn view(&self, pod: &PodUid, container: &ContainerSpec) -> ContainerView {
        let name = &container.name;
        let local = self.pods.get(pod).and_then(|local| Some((local, local.container(name)?)));
        // For a container that a previous run of the agent started, derive the user from the manifest.
        let user = local.and_then(|(local, container)| {
            let started = local.users.get(name).cloned();
            started.or_else(|| self.deps.users.user_from_manifest(&local.pod.to_pod(), container))
        });
        let kinds = ProbeKind::ALL.into_iter().filter(|kind| container.probe(*kind).is_some());
        ContainerView {
            verdicts: kinds.map(|kind| (kind, self.node.probe_verdict(pod, name, kind))).collect(),
            back_off_until: self.node.retry_at(pod, name),
            user,
            mounts: local.map(|(_, container)| view::mounts(container)).unwrap_or_default(),
            name: name.clone(),
        }
    }
}
