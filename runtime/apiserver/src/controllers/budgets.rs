//! The disruption controller: keeps the status of every PodDisruptionBudget up to date (DISR-02).

use async_trait::async_trait;
use husk_core::event::EventKind;
use husk_core::selector::Selector;

use super::pod_state::PodState;
use super::runner::{Controller, Next, Watches};
use crate::metadata::object_labels;
use crate::registry::Registry;
use crate::registry::budgets::{SCALABLE, refresh, selector};
use crate::resource::Resource;
use crate::resources::{BUDGETS, PODS};
use crate::storage::{Key, Object, StorageError, Update};

/// The disruption controller.
pub(super) struct Budgets {
    registry: Registry,
    budgets: Vec<Budget>,
    /// Whether pods and workloads are watched, which is necessary only while a budget exists.
    watches_pods: bool,
}

struct Budget {
    key: Key,
    selector: Selector,
    is_outdated: bool,
}

impl Budget {
    fn new(budget: &Object) -> Self {
        let key = BUDGETS.key(budget.namespace(), budget.name());
        Self { key, selector: selector(&budget.without_managed_fields()), is_outdated: true }
    }
}

impl Budgets {
    pub(super) fn new(registry: Registry) -> Self {
        Self { registry, budgets: Vec::new(), watches_pods: false }
    }
}

#[async_trait]
impl Controller for Budgets {
    async fn start(&mut self, watches: &mut Watches) -> Result<(), StorageError> {
        self.budgets.clear();
        for budget in watches.list(&BUDGETS).await? {
            self.budgets.push(Budget::new(&budget?));
        }

        self.watches_pods = !self.budgets.is_empty();
        if self.watches_pods {
            watches.add(&PODS)?;
            SCALABLE.iter().try_for_each(|workload| watches.add(workload))?;
        }
        Ok(())
    }

    fn observe(&mut self, resource: &'static Resource, update: &Update) -> bool {
        if resource.kind == BUDGETS.kind {
            self.budgets.retain(|budget| budget.key != update.key);
            self.budgets.extend(update.after.as_ref().map(Budget::new));
            return true;
        }

        let mut budgets = self.budgets.iter_mut().filter(|it| it.key.namespace == update.key.namespace).peekable();
        if budgets.peek().is_none() || !is_relevant(resource, update) {
            return false;
        }

        let labels: Vec<_> = update.before.iter().chain(&update.after).map(object_labels).collect();
        for budget in budgets {
            budget.is_outdated |= resource.kind != PODS.kind || labels.iter().any(|it| budget.selector.matches(it));
        }
        true
    }

    async fn reconcile(&mut self, _: &mut Watches) -> Result<Next, StorageError> {
        if self.watches_pods == self.budgets.is_empty() {
            return Ok(Next::Restart);
        }

        let objects = self.registry.objects();
        let node = &self.registry.node_info().node_name;
        for budget in &mut self.budgets {
            if std::mem::take(&mut budget.is_outdated)
                && let Some(empty) = refresh(objects, &budget.key).await?
            {
                let message = "No matching pods found";
                objects.record_about(BUDGETS.kind, &empty, node, EventKind::Normal, "NoPods", message).await?;
            }
        }
        Ok(Next::Wait(None))
    }
}

/// Returns whether a change of a pod or a workload can affect a budget.
fn is_relevant(resource: &Resource, update: &Update) -> bool {
    let (Some(before), Some(after)) = (&update.before, &update.after) else { return true };
    let has_changed = if resource.kind == PODS.kind {
        PodState::new(before) != PodState::new(after) || before.labels() != after.labels()
    } else {
        before.spec().get("replicas") != after.spec().get("replicas")
    };
    has_changed || before.owners().json() != after.owners().json()
}
