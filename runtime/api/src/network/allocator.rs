//! Allocation of cluster IPs and node ports. The allocator has no persistent state: it is built from the Services.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::Hasher as _;
use std::net::Ipv4Addr;
use std::ops::{Range, RangeInclusive};

use ipnet::Ipv4Net;
use k8s_openapi::api::core::v1::{Service, ServiceSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

use super::service::is_kubernetes_service;
use crate::service_type::{
    allocates_node_ports, allows_node_ports, is_headless, needs_cluster_ip, needs_health_check, node_ports,
};
use crate::{ErrorKind, FieldError};

/// Default range of cluster IPs.
pub const DEFAULT_SERVICE_RANGE: Ipv4Net = Ipv4Net::new_assert(Ipv4Addr::new(10, 96, 0, 0), 12);
/// Range of node ports.
pub const NODE_PORT_RANGE: RangeInclusive<u16> = 30000..=32767;
/// Number of low node ports that are allocated last, as upstream does, so that they remain free for explicit requests.
const STATIC_NODE_PORTS: u32 = 86;

/// Reason why a Service cannot get its cluster IP or its node ports.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{object}: {cause}; {remedy}")]
pub struct AllocationError {
    object: String,
    field: Option<String>,
    cause: String,
    remedy: &'static str,
}

impl AllocationError {
    pub(super) fn new(kind: &str, metadata: &ObjectMeta, failure: Failure) -> Self {
        let [namespace, name] = [&metadata.namespace, &metadata.name].map(|text| text.as_deref().unwrap_or_default());
        let Failure { field, cause, remedy } = failure;
        Self { object: format!("{kind} {namespace}/{name}"), field, cause, remedy }
    }

    /// Returns the validation error that upstream reports, or `None` if upstream reports an internal error.
    pub fn field_error(&self) -> Option<FieldError> {
        Some(FieldError { field: self.field.clone()?, kind: ErrorKind::Invalid, detail: self.cause.clone() })
    }

    /// Returns upstream's message, without the name of the Service and the remedy.
    pub fn cause(&self) -> &str {
        &self.cause
    }
}

/// An [`AllocationError`] without the name of the object.
pub(super) struct Failure {
    pub(super) field: Option<String>,
    pub(super) cause: String,
    pub(super) remedy: &'static str,
}

/// The cluster IPs and node ports that are in use.
#[derive(Clone, Debug)]
pub struct ServiceAllocator {
    range: Ipv4Net,
    addresses: Used,
    ports: Used,
}

/// Sorted values, each repeated for every use, so that a value that two Services have stays in use until both are gone.
#[derive(Clone, Debug, Default)]
struct Used(Vec<u32>);

impl Used {
    fn contains(&self, value: u32) -> bool {
        self.0.binary_search(&value).is_ok()
    }

    fn insert(&mut self, value: u32) {
        let (Ok(index) | Err(index)) = self.0.binary_search(&value);
        self.0.insert(index, value);
    }

    fn remove(&mut self, value: u32) {
        if let Ok(index) = self.0.binary_search(&value) {
            self.0.remove(index);
        }
    }
}

impl ServiceAllocator {
    /// Creates an allocator for the cluster IPs in `range`, with nothing in use.
    pub fn new(range: Ipv4Net) -> Self {
        Self { range: range.trunc(), addresses: Used::default(), ports: Used::default() }
    }

    /// Returns the first address of the range, which only the Service `default/kubernetes` can get.
    pub fn kubernetes_address(&self) -> Ipv4Addr {
        self.usable_addresses().start.into()
    }

    /// Marks the cluster IP and the node ports of a Service as in use.
    pub fn reserve(&mut self, service: &Service) {
        self.change(service, Used::insert);
    }

    /// Undoes one call of [`reserve`](Self::reserve) for the same Service.
    pub fn release(&mut self, service: &Service) {
        self.change(service, Used::remove);
    }

    fn change(&mut self, service: &Service, change: fn(&mut Used, u32)) {
        let Some(spec) = &service.spec else { return };

        if let Some(ip) = cluster_ip(spec) {
            change(&mut self.addresses, ip.into());
        }
        for port in node_ports(spec).chain(spec.health_check_node_port) {
            change(&mut self.ports, port.cast_unsigned());
        }
    }

    /// Checks the cluster IP and the node ports that a valid Service requests, and allocates the missing ones.
    ///
    /// The Service itself must not have been reserved; call [`reserve`](Self::reserve) afterwards. For an update, `old`
    /// is the stored Service, whose cluster IP remains valid if the range has changed since.
    ///
    /// # Errors
    /// Returns an error if a requested value is in use or out of range, or if a range is exhausted.
    pub fn allocate(&self, service: &mut Service, old: Option<&Service>) -> Result<(), AllocationError> {
        // The search starts at a hash of the name. A recreated Service thus tends to get its previous values, which
        // running pods have in their environment, and a new Service is unlikely to get those of a deleted one.
        let mut hasher = fnv::FnvHasher::default();
        for text in [&service.metadata.namespace, &service.metadata.name].into_iter().flatten() {
            hasher.write(text.as_bytes());
            hasher.write_u8(b'/');
        }
        let (seed, is_kubernetes) = (hasher.finish(), is_kubernetes_service(service));
        let spec = service.spec.get_or_insert_default();
        let is_kept = old.and_then(|old| cluster_ip(old.spec.as_ref()?)).is_some_and(|ip| cluster_ip(spec) == Some(ip));
        let needs_address = needs_cluster_ip(spec) && !is_headless(spec) && !is_kept;
        let address = if needs_address { self.allocate_cluster_ip(spec, seed, is_kubernetes) } else { Ok(()) };
        let result = address.and_then(|()| self.allocate_node_ports(spec, old.and_then(|old| old.spec.as_ref()), seed));
        result.map_err(|failure| AllocationError::new("Service", &service.metadata, failure))
    }

    /// Returns the range without its network and broadcast addresses.
    fn usable_addresses(&self) -> Range<u32> {
        let start = u32::from(self.range.network()).saturating_add(1);
        start..u32::from(self.range.broadcast()).max(start)
    }

    fn allocate_cluster_ip(&self, spec: &mut ServiceSpec, seed: u64, is_kubernetes: bool) -> Result<(), Failure> {
        let usable = self.usable_addresses();
        let is_free = |address| !self.addresses.contains(address) && (is_kubernetes || address != usable.start);
        if let Some(ip) = cluster_ip(spec) {
            let cause = if !usable.contains(&ip.into()) {
                format!("the provided IP ({ip}) is not in the valid range. The range of valid IPs is {}", self.range)
            } else if is_free(ip.into()) {
                return Ok(());
            } else {
                "provided IP is already allocated".into()
            };
            return Err(Failure {
                field: Some("spec.clusterIPs".into()),
                cause: format!("failed to allocate IP {ip}: {cause}"),
                remedy: "choose another address or remove `clusterIP`",
            });
        }
        // As upstream does, allocate the lowest addresses last, so that they remain free for explicit requests.
        let static_band = (u32::from(self.range.hostmask()) / 16 + 1).clamp(16, 256);
        let first = usable.clone().next().filter(|first| is_kubernetes && is_free(*first));
        let address = first.or_else(|| find_free(usable.clone(), static_band, seed, &is_free)).ok_or(Failure {
            field: None,
            cause: "failed to allocate a serviceIP: range is full".into(),
            remedy: "remove a Service or use a larger range",
        })?;
        let ip = Ipv4Addr::from(address).to_string();
        (spec.cluster_ip, spec.cluster_ips) = (Some(ip.clone()), Some(vec![ip]));
        Ok(())
    }

    fn allocate_node_ports(&self, spec: &mut ServiceSpec, old: Option<&ServiceSpec>, seed: u64) -> Result<(), Failure> {
        if !allows_node_ports(spec) {
            return Ok(());
        }
        let mut used = self.ports.clone();
        // In a new Service, ports with the same number and different protocols share a node port.
        let mut by_port = BTreeMap::new();
        for (index, port) in spec.ports.iter().flatten().enumerate() {
            let Some(number) = port.node_port else { continue };
            check_node_port(number, &self.ports).map_err(|cause| Failure {
                field: Some(format!("spec.ports[{index}].nodePort")),
                cause,
                remedy: "choose another node port or remove `nodePort`",
            })?;
            used.insert(number.cast_unsigned());
            by_port.entry(port.port).or_insert(number);
        }
        if let Some(number) = spec.health_check_node_port {
            check_node_port(number, &used).map_err(|cause| Failure {
                field: None,
                cause: format!("failed to allocate requested HealthCheck NodePort {number}: {cause}"),
                remedy: "choose another port or remove `healthCheckNodePort`",
            })?;
            used.insert(number.cast_unsigned());
        }
        // A new port must not receive the traffic of one that this update removes.
        let released = old.into_iter().flat_map(|old| node_ports(old).chain(old.health_check_node_port));
        released.for_each(|number| used.insert(number.cast_unsigned()));
        if allocates_node_ports(spec) {
            let ports = spec.ports.iter().flatten();
            let mut assigned: BTreeSet<_> = ports.map(|port| (port.node_port, port.protocol.clone())).collect();
            for port in spec.ports.iter_mut().flatten().filter(|port| port.node_port.is_none()) {
                let shared = by_port.get(&port.port).copied().filter(|_| old.is_none());
                let number = match shared.filter(|_| !assigned.contains(&(shared, port.protocol.clone()))) {
                    Some(number) => number,
                    None => next_node_port(&mut used, seed, "nodePort")?,
                };
                assigned.insert((Some(number), port.protocol.clone()));
                by_port.insert(port.port, number);
                port.node_port = Some(number);
            }
        }
        if needs_health_check(spec) && spec.health_check_node_port.is_none() {
            spec.health_check_node_port = Some(next_node_port(&mut used, seed, "HealthCheck NodePort")?);
        }
        Ok(())
    }
}

fn cluster_ip(spec: &ServiceSpec) -> Option<Ipv4Addr> {
    spec.cluster_ip.as_ref()?.parse().ok()
}

/// Checks a requested node port. The error is upstream's message.
fn check_node_port(number: i32, used: &Used) -> Result<(), String> {
    if !u16::try_from(number).is_ok_and(|number| NODE_PORT_RANGE.contains(&number)) {
        let (first, last) = NODE_PORT_RANGE.into_inner();
        return Err(format!("provided port is not in the valid range. The range of valid ports is {first}-{last}"));
    }
    if used.contains(number.cast_unsigned()) { Err("provided port is already allocated".into()) } else { Ok(()) }
}

/// Returns a free node port and adds it to `used`. `purpose` names the port in the error.
fn next_node_port(used: &mut Used, seed: u64, purpose: &str) -> Result<i32, Failure> {
    let range = u32::from(*NODE_PORT_RANGE.start())..u32::from(*NODE_PORT_RANGE.end()) + 1;
    let number =
        find_free(range, STATIC_NODE_PORTS, seed, &|number| !used.contains(number)).ok_or_else(|| Failure {
            field: None,
            cause: format!("failed to allocate a {purpose}: range is full"),
            remedy: "remove a Service that has node ports",
        })?;
    used.insert(number);
    Ok(number.cast_signed())
}

/// Returns a free value of `range`. The search starts at a position derived from `seed`, and tries the lowest
/// `static_band` values last.
fn find_free(range: Range<u32>, static_band: u32, seed: u64, is_free: &dyn Fn(u32) -> bool) -> Option<u32> {
    let dynamic = range.start.saturating_add(static_band).min(range.end);
    let offset = seed.checked_rem((range.end - dynamic).into()).and_then(|offset| u32::try_from(offset).ok());
    let start = dynamic + offset.unwrap_or(0);
    (start..range.end).chain(dynamic..start).chain(range.start..dynamic).find(|value| is_free(*value))
}
