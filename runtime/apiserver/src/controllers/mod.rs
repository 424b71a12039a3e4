//! The built-in controllers: namespace deletion and the status of disruption budgets.

mod budgets;
mod namespaces;

use std::time::Duration;

use crate::registry::Registry;

/// Delay before the controllers restart after a storage error.
const RESTART_DELAY: Duration = Duration::from_millis(500);

/// Runs all controllers until the future is dropped.
pub async fn run(registry: Registry) {
    loop {
        let result = tokio::select! {
            result = namespaces::run_controller(&registry) => result,
            result = budgets::run_controller(registry.objects()) => result,
        };
        // Each controller lists its objects when it starts, so a restart misses no change.
        if let Err(error) = result {
            tracing::warn!(%error, "restarting the namespace and disruption controllers");
        }
        tokio::time::sleep(RESTART_DELAY).await;
    }
}
