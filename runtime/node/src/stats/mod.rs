//! Observability: resource usage, Prometheus metrics and pod timelines.

pub mod histories;
pub mod measures;
pub(crate) mod metrics;
