//! Observability: resource usage, Prometheus metrics and pod timelines.

pub mod histories;
pub mod usage;
pub(crate) mod metrics;
