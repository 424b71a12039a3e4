//! The limits of a Deployment's rolling update, as numbers of pods.

use crate::view::{DeploymentSpec, Json};

/// The limits within which a rollout replaces pods. Both are zero for the strategy `Recreate`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RolloutLimits {
    /// Maximum number of pods in addition to the replicas.
    pub max_surge: i64,
    /// Maximum number of replicas that may be unavailable.
    pub max_unavailable: i64,
}

impl RolloutLimits {
    /// Resolves the percentages in the strategy of a Deployment that has its defaults.
    pub fn new(spec: DeploymentSpec<'_>) -> Self {
        let strategy = spec.strategy();
        if strategy.type_() == "Recreate" {
            return Self::default();
        }

        let replicas = spec.replicas().unwrap_or(1);
        let max_surge = resolve(strategy.rolling_update().max_surge(), replicas, 99);
        let max_unavailable = resolve(strategy.rolling_update().max_unavailable(), replicas, 0);

        // A percentage can round down to zero, and without any surge the rollout could then never start.
        Self { max_surge, max_unavailable: max_unavailable.max((max_surge == 0).into()).min(replicas) }
    }
}

/// Returns a count, or a percentage of `total`. `rounding` is 99 to round up and 0 to round down.
pub(crate) fn resolve(value: Json<'_>, total: i64, rounding: i64) -> i64 {
    match value.as_str().and_then(|text| text.strip_suffix('%')?.parse::<i64>().ok()) {
        Some(percent) => percent.saturating_mul(total).saturating_add(rounding) / 100,
        None => value.as_i64().unwrap_or(0),
    }
}
