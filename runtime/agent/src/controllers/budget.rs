//! Performs the controllers' writes within the node's write budget.

use husk_apiserver::{Registry, Shared};
use husk_controllers::{Failure, Task, Write};
use husk_node::internal::{WriteClass, WriteSource};

use crate::state::wear::{SOURCE, Wear};

const SPENT: &str = "the node's write budget is spent; run Jobs less often, or raise husk.writesPerDay";

/// Performs a write of a task. While the budget is spent, Jobs and CronJobs create nothing, and retry with back-off.
/// The other controllers keep services running, and never wait.
pub(super) async fn perform(registry: &Registry, wear: &Wear, task: &Task, write: &Write) -> Result<Shared, Failure> {
    let starts_run = matches!(write, Write::Create { .. }) && matches!(task.target.kind.name, "Job" | "CronJob");
    if starts_run && wear.blocked_until(WriteClass::Important).is_some() {
        return Err(Failure { is_conflict: false, message: SPENT.into() });
    }
    SOURCE.scope(WriteSource::Store, super::writes::perform(registry, write)).await
}
