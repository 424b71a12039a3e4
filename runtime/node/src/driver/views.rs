//! Snapshots of pod state for observers.

use std::sync::Arc;

use husk_core::io::PodUid;
use husk_core::spec::{ContainerSpec, ProbeKind};
use husk_core::status::PodStatus;
use k8s_openapi::api::core::v1::{Container, LinuxContainerUser};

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
        let local = self.pods.get(pod);
        let mut definitions = local.into_iter().flat_map(|local| local.containers());
        let mut whole = None;

        let view = |(_, container): (_, &ContainerSpec)| {
            // The two lists have the same order, unless the core has ignored an update.
            let name = &container.name;
            let definition = definitions.next().filter(|it| it.name == *name).or_else(|| local?.container(name));

            // For a container that a previous run of the agent started, derive the user from the manifest.
            let user = local.zip(definition).and_then(|(local, definition)| {
                let started = local.users.get(name).cloned();
                started.or_else(|| {
                    self.deps.users.user_from_manifest(whole.get_or_insert_with(|| local.pod.to_pod()), definition)
                })
            });
            self.view(pod, container, definition, user)
        };
        containers.map(view).collect()
    }

    fn view(
        &self,
        pod: &PodUid,
        container: &ContainerSpec,
        definition: Option<&Container>,
        user: Option<LinuxContainerUser>,
    ) -> ContainerView {
        let name = &container.name;
        let kinds = ProbeKind::ALL.into_iter().filter(|kind| container.probe(*kind).is_some());
        ContainerView {
            verdicts: kinds.map(|kind| (kind, self.node.probe_verdict(pod, name, kind))).collect(),
            back_off_until: self.node.retry_at(pod, name),
            user,
            mounts: definition.map(view::mounts).unwrap_or_default(),
            name: name.clone(),
        }
    }
}
