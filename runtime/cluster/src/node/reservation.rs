//! The resources of the node's local pods, which are withheld from the cluster's scheduler.
//!
//! The scheduler does not know these pods. It would otherwise send pods that the node has to reject, again and again.

use std::time::Duration;

use husk_api::k8s::Pod;
use husk_apiserver::Object;
use husk_core::quantity::{Notation, Quantity};
use husk_core::spec::ResourceList;
use tokio::time::Instant;

use crate::json::{is_terminal, pick};

/// Returns the requests of an admitted pod that is not a replica.
pub(crate) fn requests_of(pod: &Object) -> Option<ResourceList> {
    if pod.is_replica() || is_terminal(pod.phase()) || pod.pod_status().start_time().is_none() {
        return None;
    }
    let pod: Pod = husk_api::from_json(&pick(&pod.without_managed_fields(), &["metadata", "spec"])).ok()?;
    let mut requests = husk_core::resources::pod_requests(&husk_api::core_spec(&pod));
    requests.insert("pods".into(), Quantity::new(1, Notation::Decimal));
    Some(requests)
}

pub(crate) fn sum<'a>(lists: impl Iterator<Item = &'a ResourceList>) -> ResourceList {
    let mut total = ResourceList::new();
    for (resource, amount) in lists.flatten() {
        total.entry(resource.clone()).or_default().add_saturating(amount);
    }
    total
}

/// The withheld resources. They grow at once and shrink after a delay, so that a local CronJob does not cause two
/// updates of the Node for each run. The caller passes in the time.
#[derive(Default)]
pub(super) struct Reservation {
    pub(super) held: ResourceList,
    /// The time at which `held` shrinks, if it exceeds the requests.
    pub(super) release_at: Option<Instant>,
}

impl Reservation {
    pub(super) fn update(&mut self, requests: &ResourceList, delay: Duration, now: Instant) {
        for (resource, amount) in requests {
            if self.held.get(resource).is_none_or(|held| held < amount) {
                self.held.insert(resource.clone(), amount.clone());
            }
        }
        if self.held == *requests || *self.release_at.get_or_insert(now + delay) <= now {
            (self.held, self.release_at) = (requests.clone(), None);
        }
    }
}
