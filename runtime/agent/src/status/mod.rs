//! Reports the state of the node and of its pods as API objects.

pub(crate) mod disk_full;
pub(crate) mod manifests;
pub(crate) mod metrics_storage;
pub(crate) mod node_status;
pub(crate) mod service_events;
pub(crate) mod stalls;
pub(crate) mod state_loss;
pub(crate) mod wall_clock;
