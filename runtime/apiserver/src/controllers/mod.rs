//! The built-in controllers: namespace deletion, the status of disruption budgets and quotas, and the endpoints of
//! Services.

mod budgets;
mod namespaces;
mod pod_state;
mod quotas;
pub(crate) mod runner;
mod services;

use self::runner::{Controller, run_controller};
use crate::registry::Registry;

/// Runs all controllers until the future is dropped.
pub async fn run(registry: Registry) {
    // They restart separately, so that a full disk, for example, does not delay the deletion of a namespace.
    let run = |name, controller: Box<dyn Controller>| run_controller(name, registry.objects().clone(), controller);
    tokio::join!(
        run("namespaces", Box::new(namespaces::Namespaces::new(registry.clone()))),
        run("disruption-budgets", Box::new(budgets::Budgets::new(registry.clone()))),
        run("resource-quotas", Box::new(quotas::Quotas::new(registry.objects().clone()))),
        run("services", Box::new(services::Services::new(registry.clone()))),
    );
}
