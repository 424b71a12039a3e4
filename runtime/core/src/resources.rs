//! Effective requests and limits of a pod (INIT-07, RES-12).

use alloc::collections::btree_map::Entry;

use crate::quantity::Quantity;
use crate::spec::{ContainerSpec, PodSpec, ResourceList, Resources};

/// Returns the effective requests of a pod: the sum over app containers and sidecars, or the peak during initialization
/// if that is larger. Pod-level requests replace these where set, and the runtime class overhead is added.
pub fn pod_requests(pod: &PodSpec) -> ResourceList {
    let mut total = aggregate_containers(pod, |resources| &resources.requests);
    set_pod_level(&mut total, pod, |resources| &resources.requests);
    add(&mut total, &pod.overhead);
    total
}

/// Returns the effective limits of a pod, by the same rules as for requests. Overhead is added only where there is a
/// limit.
pub fn pod_limits(pod: &PodSpec) -> ResourceList {
    let mut total = aggregate_containers(pod, |resources| &resources.limits);
    set_pod_level(&mut total, pod, |resources| &resources.limits);
    for (name, overhead) in &pod.overhead {
        if let Some(limit) = total.get_mut(name).filter(|limit| !limit.is_zero()) {
            limit.add_saturating(overhead);
        }
    }
    total
}

/// Returns true if the resource can be set at pod level.
pub fn is_pod_level(resource: &str) -> bool {
    matches!(resource, "cpu" | "memory") || resource.starts_with("hugepages-")
}

fn aggregate_containers(pod: &PodSpec, list: impl Fn(&Resources) -> &ResourceList) -> ResourceList {
    let amounts = |container: &ContainerSpec| list(&container.resources).clone();
    let mut running = ResourceList::new();
    for container in &pod.containers {
        add(&mut running, &amounts(container));
    }
    // A regular init container runs together with the sidecars that started before it.
    let (mut sidecars, mut init_peak) = (ResourceList::new(), ResourceList::new());
    for container in &pod.init_containers {
        let mut concurrent = amounts(container);
        if container.is_sidecar() {
            add(&mut running, &concurrent);
            add(&mut sidecars, &concurrent);
            concurrent.clone_from(&sidecars);
        } else {
            add(&mut concurrent, &sidecars);
        }
        raise_to_max(&mut init_peak, &concurrent);
    }
    raise_to_max(&mut running, &init_peak);
    running
}

fn set_pod_level(total: &mut ResourceList, pod: &PodSpec, list: impl Fn(&Resources) -> &ResourceList) {
    let Some(resources) = &pod.resources else { return };
    let pod_level = list(resources).iter().filter(|(name, _)| is_pod_level(name));
    total.extend(pod_level.map(|(name, amount)| (name.clone(), amount.clone())));
}

fn add(total: &mut ResourceList, more: &ResourceList) {
    merge(total, more, |sum, amount| sum.add_saturating(amount));
}

fn raise_to_max(total: &mut ResourceList, at_least: &ResourceList) {
    merge(total, at_least, |max, amount| {
        if amount > max {
            max.clone_from(amount);
        }
    });
}

fn merge(total: &mut ResourceList, other: &ResourceList, combine: impl Fn(&mut Quantity, &Quantity)) {
    for (name, amount) in other {
        match total.entry(name.clone()) {
            Entry::Vacant(free) => {
                free.insert(amount.clone());
            }
            Entry::Occupied(mut present) => combine(present.get_mut(), amount),
        }
    }
}

#[cfg(test)]
mod tests {
    use alloc::string::ToString;
    use alloc::vec;

    use super::*;
    use crate::spec::RestartPolicy;

    fn container(memory: &str, policy: Option<RestartPolicy>) -> ContainerSpec {
        let requests = ResourceList::from([("memory".to_string(), Quantity::parse(memory).unwrap())]);
        let resources = Resources { requests, ..Resources::default() };
        ContainerSpec { resources, restart_policy: policy, ..ContainerSpec::default() }
    }

    #[test]
    fn requests_are_max_of_init_and_running() {
        let mut pod = PodSpec {
            init_containers: vec![container("10Mi", Some(RestartPolicy::Always)), container("100Mi", None)],
            containers: vec![container("30Mi", None), container("30Mi", None)],
            ..PodSpec::default()
        };
        assert_eq!(pod_requests(&pod)["memory"].to_string(), "110Mi", "init beside the sidecar");
        pod.init_containers.pop();
        assert_eq!(pod_requests(&pod)["memory"].to_string(), "70Mi", "apps and sidecar");
    }

    #[test]
    fn pod_level_requests_replace_container_sum() {
        let resources = container("64Mi", None).resources;
        let overhead = ResourceList::from([("memory".to_string(), Quantity::parse("8Mi").unwrap())]);
        let containers = vec![container("30Mi", None)];
        let pod = PodSpec { containers, resources: Some(resources), overhead, ..PodSpec::default() };
        assert_eq!(pod_requests(&pod)["memory"].to_string(), "72Mi");
    }
}
