//! The CPU shares and memory limits of pods and containers, derived from their allocated resources.

use husk_core::admission::FUEL;
use husk_core::cpu::CpuShare;
use husk_core::memory::{self, ReservationPolicy, Throttle};
use husk_core::qos::qos_class;
use husk_core::resources::{pod_limits, pod_requests};
use husk_core::spec::{PodSpec, ResourceList, Resources};

/// Returns a container's CPU request and limit (RES-02, RES-03).
pub fn of_container(resources: &Resources) -> CpuShare {
    CpuShare { request: millis(&resources.requests), limit: Some(millis(&resources.limits)).filter(|limit| *limit > 0) }
}

/// Returns the CPU request and limit of a pod as a whole (RES-12). The request is its weight against other pods. There
/// is a limit if the pod has one or if every container has one.
pub fn of_pod(spec: &PodSpec) -> CpuShare {
    let limits = |resources: &Resources| millis(&resources.limits) > 0;
    let of_pod = spec.resources.as_ref().is_some_and(limits);
    let mut containers = spec.containers.iter().chain(&spec.init_containers);
    let is_limited = of_pod || containers.all(|container| limits(&container.resources));
    CpuShare {
        request: millis(&pod_requests(spec)),
        limit: is_limited.then(|| millis(&pod_limits(spec))).filter(|limit| *limit > 0),
    }
}

/// Returns the pod-level memory limit in bytes, if the pod specifies one (RES-12). Without one, the containers' own
/// limits already cap the total.
pub(crate) fn pod_memory_limit(spec: &PodSpec) -> Option<u64> {
    spec.resources.as_ref().and_then(memory_limit)
}

/// Returns a pod's memory request in bytes.
pub(crate) fn memory_request(spec: &PodSpec) -> u64 {
    bytes(&pod_requests(spec)).unwrap_or(0)
}

/// Returns the account with which a pod's images are compiled. Their usage is charged to `instance`.
#[cfg(target_os = "linux")]
pub(crate) fn requester(
    spec: &PodSpec,
    meta: &husk_core::spec::PodMeta,
    instance: Option<husk_core::io::InstanceRef>,
) -> std::sync::Arc<husk_engine::Requester> {
    use husk_core::compilation::Entitlement;

    let entitlement = match memory_request(spec) {
        0 if spec.is_critical(meta) => Entitlement::Critical,
        0 => Entitlement::Spare,
        // A pod that is only being prepared could displace the one that it is meant to replace.
        _ if instance.is_none() => Entitlement::Critical,
        _ => Entitlement::Requested,
    };
    let cpu_limit = of_pod(spec).limit;
    husk_engine::Requester { instance, priority: spec.priority(), entitlement, cpu_limit }.into()
}

/// Returns a container's memory limit in bytes. As elsewhere in Kubernetes, 0 means no limit.
pub fn memory_limit(resources: &Resources) -> Option<u64> {
    bytes(&resources.limits)
}

/// Memory QoS settings: throttling and reservation below the limits (RES-10).
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct MemoryQos {
    /// `memoryThrottlingFactor`: the point between request and limit at which a container's growth is throttled. `None`
    /// disables throttling.
    pub throttling_factor: Option<f64>,
    /// `memoryReservationPolicy`.
    pub reservation: ReservationPolicy,
}

impl MemoryQos {
    /// Returns the memory throttle for a container with these resources, on a node with `allocatable` bytes.
    pub(crate) fn throttle(self, pod: &PodSpec, container: &Resources, allocatable: u64) -> Option<Throttle> {
        let (request, limit) = (bytes(&container.requests).unwrap_or(0), bytes(&container.limits));
        memory::throttle(qos_class(pod), request, limit, allocatable, self.throttling_factor?, PAGE)
    }

    /// Passes a pod's memory request and its reservation to the engine.
    #[cfg(target_os = "linux")]
    pub(crate) fn reserve(self, share: &husk_engine::Pod, pod: &PodSpec) {
        let request = memory_request(pod);
        share.set_memory_request(request);
        share.reserve_memory(memory::reservation(self.reservation, qos_class(pod), request));
    }
}

/// Returns the fuel that each instance of a container may consume in its lifetime (RES-05).
pub fn fuel_budget(resources: &Resources) -> Option<u64> {
    u64::try_from(resources.limits.get(FUEL)?.value()).ok()
}

fn bytes(list: &ResourceList) -> Option<u64> {
    u64::try_from(list.get("memory")?.value()).ok().filter(|bytes| *bytes > 0)
}

fn millis(list: &ResourceList) -> u64 {
    list.get("cpu").and_then(|amount| u64::try_from(amount.milli_value()).ok()).unwrap_or(0)
}

/// The WebAssembly page size.
const PAGE: u64 = 64 << 10;

#[cfg(test)]
mod tests {
    use husk_core::quantity::Quantity;
    use husk_core::spec::ContainerSpec;

    use super::*;

    fn list(resource: &str, amount: &str) -> ResourceList {
        if amount.is_empty() {
            return ResourceList::new();
        }
        [(resource.to_owned(), Quantity::parse(amount).expect("a quantity"))].into()
    }

    fn cpu(request: &str, limit: &str) -> Resources {
        Resources { requests: list("cpu", request), limits: list("cpu", limit) }
    }

    fn pod(own: Option<Resources>, containers: &[(&str, &str)]) -> PodSpec {
        let container = |(request, limit): &(&str, &str)| ContainerSpec {
            resources: cpu(request, limit),
            ..ContainerSpec::default()
        };
        PodSpec { resources: own, containers: containers.iter().map(container).collect(), ..PodSpec::default() }
    }

    #[test]
    fn absent_or_zero_limit_means_unlimited() {
        let limited =
            |amount: &str| memory_limit(&Resources { limits: list("memory", amount), ..Resources::default() });
        assert_eq!(limited("64Mi"), Some(64 << 20));
        assert_eq!(limited("0"), None);
        assert_eq!(memory_limit(&Resources::default()), None);
        assert_eq!(of_container(&cpu("100m", "1")), CpuShare { request: 100, limit: Some(1000) });
        assert_eq!(of_container(&cpu("0.5", "0")), CpuShare { request: 500, limit: None });
        assert_eq!(of_container(&Resources::default()), CpuShare::default());
    }

    // spec: RES-12
    #[test]
    fn pod_is_limited_by_own_or_all_container_limits() {
        let share = |request, limit| CpuShare { request, limit };
        let share_of = |own, containers: &[_]| of_pod(&pod(own, containers));
        assert_eq!(share_of(None, &[("100m", "200m"), ("50m", "100m")]), share(150, Some(300)));
        assert_eq!(share_of(None, &[("100m", "200m"), ("50m", "")]), share(150, None));
        assert_eq!(share_of(None, &[("", "")]), share(0, None));
        assert_eq!(share_of(Some(cpu("1", "2")), &[("100m", ""), ("", "")]), share(1000, Some(2000)));
        assert_eq!(share_of(Some(cpu("1", "")), &[("100m", "200m"), ("", "100m")]), share(1000, Some(300)));
        assert_eq!(share_of(Some(cpu("1", "")), &[("100m", "200m"), ("", "")]), share(1000, None));
        let memory = |own: &str, containers: &[&str]| {
            let limited = |amount: &&str| Resources { limits: list("memory", amount), ..Resources::default() };
            let container = |amount: &&str| ContainerSpec { resources: limited(amount), ..ContainerSpec::default() };
            let containers = containers.iter().map(container).collect();
            pod_memory_limit(&PodSpec { resources: Some(limited(&own)), containers, ..PodSpec::default() })
        };
        assert_eq!(memory("1Mi", &["", "2Mi"]), Some(1 << 20));
        assert_eq!(memory("", &["1Mi", "2Mi"]), None);
    }
}
