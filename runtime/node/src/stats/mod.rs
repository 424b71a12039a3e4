//! Observability: resource usage, Prometheus metrics and pod timelines.

pub(crate) mod metrics;
pub mod usage;
pub mod usage_history;

/// Size-limited timelines of pods.
pub mod histories {
    pub use crate::container::histories::Histories;
}
