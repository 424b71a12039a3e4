//! Passes the objects that affect admission and preemption to the node: pod groups and disruption budgets.

use std::collections::BTreeSet;
use std::sync::Arc;

use husk_api::scheduling::core_group;
use husk_api::view;
use husk_apiserver::{
    BUDGETS, COMPOSITE_POD_GROUPS, Change, Object, Objects, POD_GROUPS, Resource, StorageError, Watch,
};
use husk_core::Input;
use husk_core::disruption::BudgetAllowance;
use husk_core::group::{Group, GroupName};
use husk_node::Kubelet;
use husk_util::{RestartableLoop, idle};

use super::RETRY_DELAY;

/// The controller that keeps the node's copy of the groups and budgets up to date.
pub(crate) struct SchedulingSync {
    node: Arc<Kubelet>,
    objects: Objects,
    /// The groups that the node has.
    groups: BTreeSet<GroupName>,
}

impl SchedulingSync {
    /// Creates the controller and sends the stored objects, which the node needs before it evaluates restored pods.
    pub(crate) async fn start(node: Arc<Kubelet>, objects: Objects) -> Self {
        let mut sync = Self { node, objects, groups: BTreeSet::new() };
        if let Err(error) = sync.send_all().await {
            tracing::warn!(%error, "cannot read the pod groups and disruption budgets yet");
        }
        sync
    }

    /// Runs for the lifetime of the agent.
    pub(crate) async fn run(mut self) {
        let mut supervised = RestartableLoop::new("pod-groups");
        while supervised.run(self.follow_with_retries()).await.is_none() {}
    }

    async fn follow_with_retries(&mut self) {
        loop {
            if let Err(error) = self.follow().await {
                tracing::warn!(%error, "restarting the watch of pod groups and disruption budgets");
            }
            idle(tokio::time::sleep(RETRY_DELAY)).await;
        }
    }

    async fn follow(&mut self) -> Result<(), StorageError> {
        let (mut groups, mut composites) = (self.watch(&POD_GROUPS)?, self.watch(&COMPOSITE_POD_GROUPS)?);
        let mut budgets = self.watch(&BUDGETS)?;
        self.send_all().await?;
        loop {
            tokio::select! {
                change = idle(groups.next_update()) => self.handle_group_change(&change?.into_change()?),
                change = composites.next_update() => self.handle_group_change(&change?.into_change()?),
                change = budgets.next_key() => {
                    change?;
                    self.send_budgets().await?;
                }
            }
        }
    }

    fn watch(&self, resource: &Resource) -> Result<Watch, StorageError> {
        self.objects.watch_from_now(resource.scope(None))
    }

    async fn send_all(&mut self) -> Result<(), StorageError> {
        let mut stored = self.objects.list(&COMPOSITE_POD_GROUPS.scope(None)).await?.items;
        stored.extend(self.objects.list(&POD_GROUPS.scope(None)).await?.items);
        let mut removed = std::mem::take(&mut self.groups);
        for group in stored.iter().map(|object| core_group(object)) {
            removed.remove(&group.name);
            self.apply_group(group);
        }
        for name in removed {
            self.node.send_input(Input::GroupRemoved { name });
        }
        self.send_budgets().await
    }

    fn handle_group_change(&mut self, change: &Change) {
        match (change.before.as_deref().map(core_group), change.after.as_deref().map(core_group)) {
            (before, Some(group)) if before.as_ref() != Some(&group) => self.apply_group(group),
            (Some(Group { name, .. }), None) => {
                self.groups.remove(&name);
                self.node.send_input(Input::GroupRemoved { name });
            }
            _ => {}
        }
    }

    fn apply_group(&mut self, group: Group) {
        self.groups.insert(group.name.clone());
        self.node.send_input(Input::GroupApplied { group });
    }

    async fn send_budgets(&self) -> Result<(), StorageError> {
        let budgets = self.objects.read_all(&BUDGETS.scope(None)).await?;
        self.node.set_disruption_budgets(budgets.iter().filter_map(allowance).collect());
        Ok(())
    }
}

/// Returns `None` for a budget that selects no pods.
fn allowance(budget: &Object) -> Option<BudgetAllowance> {
    let selector = Some(budget.spec().view::<view::PodDisruptionBudgetSpec>().selector()).filter(|it| it.is_set())?;
    Some(BudgetAllowance {
        namespace: budget.namespace().to_owned(),
        selector: husk_api::selector(selector).ok()?,
        disruptions_allowed: budget
            .status()
            .view::<view::PodDisruptionBudgetStatus>()
            .disruptions_allowed()
            .unwrap_or(0),
    })
}
