//! Keeps the routing table and the node's listeners in step with the pods, the API objects and the node's addresses.

use std::time::Duration;

use husk_core::event::EventKind;
use husk_core::io::PodUid;
use husk_core::reasons;
use husk_core::status::ConditionStatus;

use super::Driver;
use crate::net::pod_info::{self, PodInfo};
use crate::pod::Attached;
use crate::pod::sandbox::Sandbox;
use crate::updates::NodeUpdate;

/// Interval at which a Service's port is tried again while it cannot be opened.
pub(super) const RETRY_INTERVAL: Duration = Duration::from_secs(2);

impl Driver {
    /// Passes a pod's host ports to the scheduler. Must precede the pod's admission.
    pub(super) fn declare_host_ports(&mut self, pod: &PodUid) {
        let ports = self.pods.get(pod).map(|local| pod_info::host_ports(local.pod.spec()));
        self.node.set_host_ports(pod, ports.unwrap_or_default());
    }

    /// Adds a pod to the network and opens its host ports. The error is a message for an event.
    pub(super) fn attach(&mut self, pod: &PodUid, sandbox: &Sandbox) -> Result<(), String> {
        self.detach(pod);
        let Some(local) = self.pods.get_mut(pod) else { return Ok(()) };
        let network = self.network.add_pod(pod.clone(), &local.pod.to_pod(), sandbox.address.ip());
        let host_ports = self.publisher.open_host_ports(&network).inspect_err(|_| self.network.remove_pod(&network))?;
        local.attached = Some(Attached { network, _host_ports: host_ports });
        self.publisher.reconcile();
        Ok(())
    }

    /// Removes a pod from the network and closes its host ports.
    pub(super) fn detach(&mut self, pod: &PodUid) {
        if let Some(Attached { network, .. }) = self.pods.get_mut(pod).and_then(|local| local.attached.take()) {
            self.network.remove_pod(&network);
            self.publisher.reconcile();
        }
    }

    /// Updates a pod's labels, readiness and termination in the routing table.
    pub(super) fn update_endpoint(&mut self, pod: &PodUid) {
        let Some((local, attached)) = self.pods.get(pod).and_then(|local| Some((local, local.attached.as_ref()?)))
        else {
            return;
        };
        let status = self.node.status(pod);
        if status.is_some_and(|status| status.phase.is_terminal())
            && !self.instances.keys().any(|instance| instance.pod == *pod)
        {
            // The scheduler has released the pod's host ports, although its sandbox may stay until it is deleted.
            return self.detach(pod);
        }
        let mut conditions = status.into_iter().flat_map(|status| &status.conditions);
        let is_ready = conditions.any(|each| each.kind == reasons::READY && each.status == ConditionStatus::True);
        let is_terminating = self.node.is_terminating(pod);
        let info =
            PodInfo::from_parts(&local.pod.metadata, local.pod.spec(), attached.network.ip, is_ready, is_terminating);
        if self.network.update_pod(info) {
            self.publisher.reconcile();
        }
    }

    /// Loads the Services and policies.
    pub(super) fn load_network_objects(&mut self) {
        self.network_changes.mark_unchanged();
        self.network.load_objects(&*self.deps.references);
        self.publisher.reconcile();
    }

    /// Loads the Services and policies if they have changed, so that a container never starts under outdated ones.
    pub(super) fn catch_up_with_network_objects(&mut self) {
        if self.network_changes.has_changed().unwrap_or(false) {
            self.load_network_objects();
        }
    }

    /// Reads the node's addresses, and publishes a change.
    pub(super) fn refresh_addresses(&mut self) {
        if !self.network.refresh_addresses() {
            return;
        }
        let addresses = self.network.current_addresses();
        let listed: Vec<String> = addresses.internal().iter().map(ToString::to_string).collect();
        let message = format!("The node's address is now {}", listed.join(" and "));
        self.notify(NodeUpdate::Node {
            at: self.now(),
            kind: EventKind::Normal,
            reason: "NodeAddressChanged",
            message,
        });
        let mut running = Vec::new();
        for (uid, local) in self.pods.iter_mut().filter(|(_, local)| local.attached.is_some()) {
            local.set_addresses(&addresses);
            running.push(uid.clone());
        }
        running.into_iter().filter_map(|pod| self.status_of(pod)).for_each(|status| self.notify(status));
    }
}
