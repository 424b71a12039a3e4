//! Observability: resource usage, Prometheus metrics and pod timelines.

pub mod histories;
pub(crate) mod metrics;
pub mod usage;
pub mod usage_history;
