//! Services, Endpoints, EndpointSlices and NetworkPolicies: their decoding from manifests, and the allocation of
//! cluster IPs and node ports.

mod allocator;
mod objects;
mod service;

pub use allocator::{AllocationError, DEFAULT_SERVICE_RANGE, NODE_PORT_RANGE, ServiceAllocator};
pub use objects::{NetworkObjects, network_warnings};
pub use service::{KUBERNETES_SERVICE, kubernetes_service, prepare_service};
