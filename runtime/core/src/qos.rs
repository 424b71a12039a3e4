//! Quality-of-service classes, which affect how pods are treated under node pressure (RES-07).

use serde::{Deserialize, Serialize};

use crate::quantity::Quantity;
use crate::resources::is_pod_level;
use crate::spec::{ContainerSpec, PodSpec, ResourceList, Resources};

/// `status.qosClass`, ordered from lowest to highest class.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum QosClass {
    /// No CPU or memory requests or limits.
    BestEffort,
    /// Some CPU or memory requests or limits, but not `Guaranteed`.
    Burstable,
    /// CPU and memory limits are set and equal the requests.
    Guaranteed,
}

impl QosClass {
    /// Returns the class as written in the API.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::BestEffort => "BestEffort",
            Self::Burstable => "Burstable",
            Self::Guaranteed => "Guaranteed",
        }
    }
}

/// The resources that determine the class.
const COMPUTE: [&str; 2] = ["cpu", "memory"];

/// Returns the class of a pod: from its pod-level resources if set, otherwise from all init and app containers.
pub fn qos_class(pod: &PodSpec) -> QosClass {
    match pod.resources.as_ref().filter(|resources| has_pod_level_resources(resources)) {
        Some(resources) => class_of([resources].into_iter()),
        None => class_of(pod.init_containers.iter().chain(&pod.containers).map(|c: &ContainerSpec| &c.resources)),
    }
}

fn class_of<'a>(all: impl Iterator<Item = &'a Resources> + Clone) -> QosClass {
    let has_compute = |list: &ResourceList| COMPUTE.iter().any(|name| amount(list, name).is_some());
    if !all.clone().any(|resources| has_compute(&resources.requests) || has_compute(&resources.limits)) {
        return QosClass::BestEffort;
    }
    let every_limit_set = all.clone().all(|r| COMPUTE.iter().all(|name| amount(&r.limits, name).is_some()));
    let sum = |name, list: fn(&Resources) -> &ResourceList| {
        all.clone().filter_map(|resources| amount(list(resources), name)).fold(Quantity::ZERO, |mut sum, amount| {
            sum.add_saturating(amount);
            sum
        })
    };
    let equal = COMPUTE.iter().all(|name| sum(name, |r| &r.requests) == sum(name, |r| &r.limits));
    if every_limit_set && equal { QosClass::Guaranteed } else { QosClass::Burstable }
}

fn amount<'a>(list: &'a ResourceList, name: &str) -> Option<&'a Quantity> {
    list.get(name).filter(|amount| !amount.is_zero() && !amount.is_negative())
}

fn has_pod_level_resources(resources: &Resources) -> bool {
    resources.requests.keys().chain(resources.limits.keys()).any(|name| is_pod_level(name))
}

#[cfg(test)]
mod tests {
    use alloc::string::ToString;
    use alloc::vec;

    use super::*;

    fn list(amounts: &[(&str, &str)]) -> ResourceList {
        amounts.iter().map(|(name, amount)| (name.to_string(), Quantity::parse(amount).unwrap())).collect()
    }

    fn pod(requests: &[(&str, &str)], limits: &[(&str, &str)]) -> PodSpec {
        let resources = Resources { requests: list(requests), limits: list(limits) };
        PodSpec { containers: vec![ContainerSpec { resources, ..ContainerSpec::default() }], ..PodSpec::default() }
    }

    #[test]
    fn class_follows_requests_and_limits() {
        let all = [("cpu", "100m"), ("memory", "64Mi")];
        assert_eq!(qos_class(&pod(&all, &all)), QosClass::Guaranteed);
        assert_eq!(qos_class(&pod(&all[..1], &[])), QosClass::Burstable);
        assert_eq!(qos_class(&pod(&[], &[])), QosClass::BestEffort);
        assert_eq!(qos_class(&pod(&[("ephemeral-storage", "1Gi")], &[])), QosClass::BestEffort);
    }

    #[test]
    fn pod_level_resources_determine_class() {
        let both = list(&[("cpu", "1"), ("memory", "1Gi")]);
        let resources = Resources { requests: both.clone(), limits: both };
        let pod = PodSpec { resources: Some(resources), ..pod(&[("cpu", "100m")], &[]) };
        assert_eq!(qos_class(&pod), QosClass::Guaranteed);
    }
}
