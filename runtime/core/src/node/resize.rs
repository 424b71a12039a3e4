//! Admission of in-place resizes (RES-11).

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use super::Node;
use super::allocations::with_pod_count;
use crate::admission;
use crate::io::PodUid;
use crate::pod::{Pending, Pod};
use crate::spec::ResourceList;
use crate::time::Instant;

impl Node {
    /// Grants, defers or rejects a pod's requested resize, if it has one.
    pub(super) fn try_resize(&mut self, now: Instant, uid: &PodUid) {
        let Some(pod) = self.pods.get(uid) else { return };
        let Some(desired) = pod.resize_wanted() else { return };
        match self.resize_rejection(pod, desired) {
            Some((pending, message)) => {
                self.with_pod(now, uid, |pod, context| pod.reject_resize(pending, message, context))
            }
            None => {
                self.with_pod(now, uid, |pod, context| pod.grant_resize(context));
                if let Some(pod) = self.pods.get_mut(uid) {
                    self.allocations.recharge(pod);
                }
            }
        }
    }

    /// Retries the deferred resizes in order.
    pub(super) fn retry_resizes(&mut self, now: Instant) {
        let deferred: Vec<PodUid> = self.deferred.iter().map(|key| key.pod.clone()).collect();
        for uid in deferred {
            self.try_resize(now, &uid);
        }
    }

    fn resize_rejection(&self, pod: &Pod, desired: ResourceList) -> Option<(Pending, String)> {
        if pod.meta.is_static {
            return Some((Pending::Infeasible, String::from("In-place resize of static-pods is not supported")));
        }
        let allocatable = self.state.allocatable.as_ref()?;
        for resource in ["memory", "cpu"] {
            let (Some(requested), Some(capacity)) = (desired.get(resource), admission::capacity(allocatable, resource))
            else {
                continue;
            };
            if *requested > capacity {
                let amount = |amount: &crate::quantity::Quantity| match resource {
                    "cpu" => amount.milli_value(),
                    _ => amount.value(),
                };
                let (requested, capacity) = (amount(requested), amount(&capacity));
                let message = format!(
                    "Node didn't have enough capacity: {resource}, requested: {requested}, capacity: {capacity}"
                );
                return Some((Pending::Infeasible, message));
            }
        }
        let mut used = self.allocations.used().clone();
        if let Some(charged) = &pod.charged {
            admission::release(&mut used, charged);
        }
        let lacking = admission::insufficient(&self.state, &used, &with_pod_count(desired));
        lacking.first().map(|lacking| (Pending::Deferred, lacking.message()))
    }
}
