//! The extended resources that clients add to `status.capacity` of the Node.

use husk_core::spec::ResourceList;
use serde_json::Value;

use crate::resources::quantities::resource_list;

/// Returns whether a resource of a node or a container is an extended resource, such as `example.com/dongle`.
pub(crate) fn is_extended(name: &str) -> bool {
    name.contains('/') && !name.contains("kubernetes.io/") && !name.starts_with("requests.")
}

/// Returns the extended resources in a Node's capacity, without those below `husk.dev`, which the agent manages.
pub fn extended_resources(node: &Value) -> ResourceList {
    let is_own = |domain: &str| domain == "husk.dev" || domain.ends_with(".husk.dev");
    let mut list = resource_list(&node["status"]["capacity"]);
    list.retain(|name, _| is_extended(name) && !name.split('/').next().is_some_and(is_own));
    list
}
