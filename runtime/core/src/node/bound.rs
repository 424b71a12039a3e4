//! Admission of pods that the scheduler of a cluster has bound to the node (RES-14).
//!
//! Such a pod is admitted or rejected, as by a kubelet. The node's own labels, taints and groups do not apply to it.

use alloc::format;

use super::Node;
use super::allocations::{UnschedulableReason, charge_of};
use crate::io::PodUid;
use crate::pod::Pod;
use crate::spec::ResourceList;
use crate::{admission, host_ports};

impl Node {
    /// Sets whether the scheduler of a cluster has bound a pod to this node. This is not part of the pod's record, so
    /// the driver sets it before it applies or restores the pod, and clears it when the pod is forgotten.
    ///
    /// A bound pod that does not fit is rejected instead of queued. Taints do not evict it, only critical pods preempt
    /// it, and it is not garbage-collected.
    pub fn set_bound(&mut self, pod: &PodUid, is_bound: bool) {
        if is_bound {
            self.bound.insert(pod.clone());
        } else {
            self.bound.remove(pod);
            self.resumed.remove(pod);
        }
    }

    /// Marks a bound pod that the node accepted before its restart. It waits instead of being rejected, for example for
    /// a peripheral that appears late, because its controller may be out of reach.
    pub fn set_resumed(&mut self, pod: &PodUid) {
        if self.bound.contains(pod) {
            self.resumed.insert(pod.clone());
        }
    }

    /// Returns why a bound pod cannot be admitted if `used` is allocated.
    pub(super) fn unsuitable_for_bound(&self, pod: &Pod, used: &ResourceList) -> Option<UnschedulableReason> {
        if self.shutdown.is_some() {
            return Some(UnschedulableReason::Unsuitable("node is shutting down".into()));
        }
        if let Some(rejection) = self.pressure_rejection(pod) {
            return Some(rejection);
        }
        // The cluster's scheduler does not count local, deleted or completed pods, so their ports are awaited.
        let is_counted =
            |holder: &Pod| self.bound.contains(&holder.uid) && holder.holds_resources() && !holder.is_terminating();
        if self.has_port_conflict(pod, &is_counted) {
            let message = format!("Predicate NodePorts failed: {}", host_ports::CONFLICT);
            return Some(UnschedulableReason::Rejected("NodePorts".into(), message));
        }
        if self.has_port_conflict(pod, &Pod::holds_resources) {
            return Some(UnschedulableReason::Unsuitable(host_ports::CONFLICT.into()));
        }
        let lacking = admission::insufficient(&self.state, used, &charge_of(pod));
        (!lacking.is_empty()).then_some(UnschedulableReason::InsufficientResources(lacking))
    }
}
