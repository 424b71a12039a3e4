//! The built-in controllers: namespace deletion, the status of disruption budgets and quotas, and the endpoints of
//! Services.

mod budgets;
mod namespaces;
mod quotas;
mod services;

use std::time::Duration;

use husk_util::internal::{idle, supervise};

use crate::registry::Registry;
use crate::storage::StorageError;

/// Delay before the controllers restart after a storage error.
const RESTART_DELAY: Duration = Duration::from_millis(500);
/// Maximum delay before the Service controllers restart after repeated errors.
const MAX_RESTART_DELAY: Duration = Duration::from_secs(30);

/// Runs all controllers until the future is dropped.
pub async fn run(registry: Registry) {
    let node = registry.node_info().node_name.clone();
    tokio::join!(
        run_with_retries("namespaces", || namespaces::run_controller(&registry)),
        run_with_retries("disruption-budgets", || budgets::run_controller(registry.objects(), &node)),
        run_with_retries("resource-quotas", || quotas::run_controller(registry.objects())),
        supervise("services", || run_services(&registry))
    );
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
        idle(tokio::time::sleep(delay)).await;
        delay = (delay * 2).min(MAX_RESTART_DELAY);
    }
}

/// Runs a controller again after each error. It lists its objects when it starts, so a restart misses no change.
async fn run_with_retries<F: Future<Output = Result<(), StorageError>>>(name: &'static str, start: impl Fn() -> F) {
    loop {
        if let Err(error) = supervise(name, &start).await {
            tracing::warn!(%error, controller = name, "restarting a controller");
        }
        tokio::time::sleep(RESTART_DELAY).await;
    }
}
