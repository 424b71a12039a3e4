//! Reports the state of the node and of its pods as API objects.

pub(crate) mod disk_full;
pub(crate) mod manifests;
pub(crate) mod measured;
pub(crate) mod node_facts;
pub(crate) mod pod_object;
pub(crate) mod wall;
