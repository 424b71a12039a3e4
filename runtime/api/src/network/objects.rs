//! The network objects of a set of manifests, for commands that run pods without an API server.

use std::collections::BTreeSet;

use ipnet::Ipv4Net;
use k8s_openapi::api::core::v1::{Endpoints, Service};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use k8s_openapi::api::networking::v1::NetworkPolicy;
use serde_json::Value as Json;

use super::allocator::{AllocationError, Failure, ServiceAllocator};
use super::service::{is_kubernetes_service, kubernetes_service};
use crate::schema::{NETWORK_KINDS, Runner};
use crate::strict;

/// The Services, Endpoints, EndpointSlices and NetworkPolicies of manifests. Each is defaulted and has a namespace.
#[derive(Clone, Debug, Default)]
pub struct NetworkObjects {
    /// Services, in file order.
    pub services: Vec<Service>,
    /// Endpoints objects, in file order.
    pub endpoints: Vec<Endpoints>,
    /// EndpointSlices, in file order.
    pub endpoint_slices: Vec<EndpointSlice>,
    /// NetworkPolicies, in file order.
    pub policies: Vec<NetworkPolicy>,
}

impl NetworkObjects {
    /// Appends the objects of another manifest.
    pub fn extend(&mut self, other: Self) {
        self.services.extend(other.services);
        self.endpoints.extend(other.endpoints);
        self.endpoint_slices.extend(other.endpoint_slices);
        self.policies.extend(other.policies);
    }

    /// Adds the Service `default/kubernetes` unless a manifest defines it, and allocates node ports and the cluster IPs
    /// in `range`.
    ///
    /// # Errors
    /// Returns an error if an object is defined twice, if a requested value is in use or out of range, or if a range is
    /// exhausted.
    pub fn allocate(&mut self, range: Ipv4Net) -> Result<(), AllocationError> {
        self.check_unique_names()?;
        if !self.services.iter().any(is_kubernetes_service) {
            self.services.push(kubernetes_service(None));
        }
        // Reserve the requested values first, so that none of them is allocated to a Service earlier in the file.
        let mut allocator = ServiceAllocator::new(range);
        self.services.iter().for_each(|service| allocator.reserve(service));

        for service in &mut self.services {
            allocator.release(service);
            allocator.allocate(service, None)?;
            allocator.reserve(service);
        }
        Ok(())
    }

    fn check_unique_names(&self) -> Result<(), AllocationError> {
        let all = (self.services.iter().map(|object| ("Service", &object.metadata)))
            .chain(self.endpoints.iter().map(|object| ("Endpoints", &object.metadata)))
            .chain(self.endpoint_slices.iter().map(|object| ("EndpointSlice", &object.metadata)))
            .chain(self.policies.iter().map(|object| ("NetworkPolicy", &object.metadata)));
        let mut names = BTreeSet::new();
        for (kind, metadata) in all {
            if !names.insert((kind, &metadata.namespace, &metadata.name)) {
                let cause = "the name is defined twice".into();
                let failure = Failure { field: None, cause, remedy: "rename or remove one of the objects" };
                return Err(AllocationError::new(kind, metadata, failure));
            }
        }
        Ok(())
    }
}

/// Returns a warning for each field of a Service, Endpoints, EndpointSlice or NetworkPolicy that has no effect.
///
/// `metadata` and `status` cause no warnings, because an API server maintains them.
pub fn network_warnings(json: &Json) -> Vec<String> {
    let Some(kind) = NETWORK_KINDS.iter().find(|known| json["kind"] == known.kind) else { return Vec::new() };
    let (_, mut findings) = strict::read_json(json, kind.object, Runner::Agent);
    findings.warnings.retain(|warning| !warning.path.starts_with("metadata.") && warning.path != "status");
    findings.warnings.iter().map(|warning| format!("{}: {}", warning.path, warning.message)).collect()
}
