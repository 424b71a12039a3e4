//! The built-in controllers: namespace deletion, the status of disruption budgets, and the endpoints of Services.

mod budgets;
mod namespaces;
mod services;

use std::time::Duration;

use crate::registry::Registry;

/// Delay before the controllers restart after a storage error.
const RESTART_DELAY: Duration = Duration::from_millis(500);
/// Maximum delay before the Service controllers restart after repeated errors.
const MAX_RESTART_DELAY: Duration = Duration::from_secs(30);

/// Runs all controllers until the future is dropped.
pub async fn run(registry: Registry) {
    tokio::join!(run_namespaces_and_budgets(&registry), run_services(&registry));
}

/// Runs the Service controllers. They restart separately, so that a full disk does not delay namespace deletion.
async fn run_services(registry: &Registry) {
    let mut delay = RESTART_DELAY;
    loop {
        let started = tokio::time::Instant::now();
        if let Err(error) = services::run_controller(registry).await {
            tracing::warn!(%error, "restarting the Service controllers");
        }
        if started.elapsed() > MAX_RESTART_DELAY {
            delay = RESTART_DELAY;
        }
        tokio::time::sleep(delay).await;
        delay = (delay * 2).min(MAX_RESTART_DELAY);
    }
}

async fn run_namespaces_and_budgets(registry: &Registry) {
    let node = registry.node_info().node_name.clone();
    loop {
        let result = tokio::select! {
            result = namespaces::run_controller(registry) => result,
            result = budgets::run_controller(registry.objects(), &node) => result,
        };
        // Each controller lists its objects when it starts, so a restart misses no change.
        if let Err(error) = result {
            tracing::warn!(%error, "restarting the namespace and disruption controllers");
        }
        tokio::time::sleep(RESTART_DELAY).await;
    }
}
