//! Gang scheduling: pods that are admitted together or not at all (META-11).

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use super::Node;
use super::allocations::{UnschedulableReason, charge_of};
use crate::admission;
use crate::group::{Group, GroupKind, GroupName};
use crate::io::PodUid;
use crate::pod::Pod;
use crate::reasons;
use crate::spec::ResourceList;
use crate::time::Instant;

/// Maximum number of `CompositePodGroup` levels above a `PodGroup`, as upstream.
const MAX_ANCESTORS: usize = 3;

/// The known groups, and the members of each group, whether or not it exists.
#[derive(Debug, Default)]
pub(super) struct Groups {
    known: BTreeMap<GroupName, Group>,
    /// Pods by the name of their `PodGroup`.
    members: BTreeMap<GroupName, BTreeSet<(u64, PodUid)>>,
    /// Child groups by the name of their parent `CompositePodGroup`.
    children: BTreeMap<GroupName, BTreeSet<GroupName>>,
}

impl Groups {
    pub(super) fn join(&mut self, pod: &Pod) {
        if let Some(name) = group_of(pod) {
            self.members.entry(name).or_default().insert((pod.accepted, pod.uid.clone()));
        }
    }

    pub(super) fn leave(&mut self, pod: &Pod) {
        let Some(name) = group_of(pod) else { return };
        let Some(members) = self.members.get_mut(&name) else { return };
        members.remove(&(pod.accepted, pod.uid.clone()));
        if members.is_empty() {
            self.members.remove(&name);
        }
    }

    pub(super) fn forget(&mut self, name: &GroupName) {
        if let Some(parent) = self.known.remove(name).as_ref().and_then(parent_of)
            && let Some(children) = self.children.get_mut(&parent)
        {
            children.remove(name);
        }
    }

    fn insert_group(&mut self, group: Group) {
        self.forget(&group.name);
        if let Some(parent) = parent_of(&group) {
            self.children.entry(parent).or_default().insert(group.name.clone());
        }
        self.known.insert(group.name.clone(), group);
    }

    /// Returns whether the pod's admission depends on its group: a group is missing, or is a gang.
    pub(super) fn constrains(&self, pod: &Pod) -> bool {
        let Some(name) = group_of(pod) else { return false };
        self.missing(&name).is_some() || self.outermost_gang(&name).is_some()
    }

    /// Returns the outermost group with the `gang` policy among a group and its ancestors.
    fn outermost_gang(&self, name: &GroupName) -> Option<&GroupName> {
        let chain = core::iter::successors(self.known.get(name), |group| self.known.get(&parent_of(group)?));
        chain.take(1 + MAX_ANCESTORS).filter(|group| group.gang.is_some()).last().map(|group| &group.name)
    }

    fn members(&self, name: &GroupName) -> impl Iterator<Item = &PodUid> {
        self.members.get(name).into_iter().flatten().map(|(_, uid)| uid)
    }

    /// Returns the first missing group in the chain from `name` up to its root.
    fn missing(&self, name: &GroupName) -> Option<GroupName> {
        let mut name = name.clone();
        // A chain longer than the number of groups is a cycle.
        for _ in 0..self.known.len() {
            let Some(group) = self.known.get(&name) else { return Some(name) };
            name = parent_of(group)?;
        }
        (!self.known.contains_key(&name)).then_some(name)
    }
}

fn group_of(pod: &Pod) -> Option<GroupName> {
    let name = pod.spec.placement.group.clone()?;
    Some(GroupName { kind: GroupKind::Pods, namespace: pod.meta.namespace.clone(), name })
}

fn parent_of(group: &Group) -> Option<GroupName> {
    let name = group.parent.clone()?;
    Some(GroupName { kind: GroupKind::Groups, namespace: group.name.namespace.clone(), name })
}

/// The tentative admission result for the pending members of a group.
struct Plan {
    /// Pods that would be admitted.
    admitted: Vec<PodUid>,
    /// Pods that would not be admitted, with the reason.
    unschedulable: Vec<(PodUid, UnschedulableReason)>,
    /// Whether the group would reach its minimum size.
    enough: bool,
    /// The number of admitted members that the group would have, and the number it needs.
    count: (usize, usize),
    /// The same two numbers for the nearest ancestor that does not reach its minimum, if there is one.
    short_ancestor: Option<(usize, usize)>,
    /// The name of the group.
    name: String,
}

/// The tentative admission result for a hierarchy of groups.
#[derive(Default)]
struct TreePlan {
    /// The resources of `pods`.
    resources: ResourceList,
    /// Pods that would be admitted.
    pods: Vec<PodUid>,
    /// The plan of each `PodGroup`.
    groups: Vec<Plan>,
}

impl Node {
    pub(super) fn apply_group(&mut self, _now: Instant, group: Group) {
        self.groups.insert_group(group);
        self.allocations.request_retry();
    }

    /// Admits the pending pods of a pod's group, if enough of them fit.
    pub(super) fn try_admit_group_of(&mut self, now: Instant, uid: &PodUid) {
        let Some(name) = self.pods.get(uid).and_then(group_of) else { return };
        if let Some(missing) = self.groups.missing(&name) {
            let kind = match missing.kind {
                GroupKind::Pods => "PodGroup",
                GroupKind::Groups => "CompositePodGroup",
            };
            let message = format!("waiting for {kind} {:?} to be created", missing.name);
            return self.mark_pending(now, uid, reasons::UNSCHEDULABLE, message);
        }
        let Some(root) = self.groups.outermost_gang(&name) else { return };
        let mut tree = TreePlan::default();
        self.plan_tree(root, root, MAX_ANCESTORS, &mut tree);
        for plan in tree.groups {
            self.apply_plan(now, plan);
        }
    }

    /// Plans a group and `depth` levels of its descendants. Returns whether the group would reach its minimum size.
    fn plan_tree(&self, name: &GroupName, root: &GroupName, depth: usize, tree: &mut TreePlan) -> bool {
        if name.kind == GroupKind::Pods {
            let plan = self.plan(name, &mut tree.resources, &mut tree.pods);
            let enough = plan.enough;
            tree.groups.push(plan);
            return enough;
        }
        let (resources_before, pods_before, groups_before) =
            (tree.resources.clone(), tree.pods.len(), tree.groups.len());
        // A group has one parent, so a cycle leads back to the root.
        let children = self.groups.children.get(name).into_iter().flatten().filter(|child| depth > 0 && *child != root);
        let count = children.filter(|child| self.plan_tree(child, root, depth - 1, tree)).count();
        let Some(min_count) = self.groups.known.get(name).and_then(|group| group.gang) else { return count > 0 };
        if count < min_count {
            tree.resources = resources_before;
            tree.pods.truncate(pods_before);
            for plan in &mut tree.groups[groups_before..] {
                plan.short_ancestor.get_or_insert((count, min_count));
            }
        }
        count >= min_count
    }

    /// Plans which members of a group can be admitted, given the resources and pods that the same plan already
    /// includes.
    fn plan(&self, name: &GroupName, planned_resources: &mut ResourceList, planned: &mut Vec<PodUid>) -> Plan {
        let gang = self.groups.known.get(name).and_then(|group| group.gang);
        let (resources_before, planned_before) = (planned_resources.clone(), planned.len());
        let (mut already_admitted, mut admitted, mut unschedulable) = (0, Vec::new(), Vec::new());
        for pod in self.groups.members(name).filter_map(|uid| self.pods.get(uid)) {
            if pod.is_admitted() {
                already_admitted += 1;
            } else if pod.is_waiting() && !pod.is_terminating() {
                let mut used = self.allocations.used_or_reserved(pod);
                admission::charge(&mut used, planned_resources);
                match self.unschedulable_reason(pod, &used, planned) {
                    Some(cause) => unschedulable.push((pod.uid.clone(), cause)),
                    None => {
                        admission::charge(planned_resources, &charge_of(pod));
                        planned.push(pod.uid.clone());
                        admitted.push(pod.uid.clone());
                    }
                }
            }
        }
        // Under the `basic` policy each pod is admitted independently.
        let min_count = gang.unwrap_or(1);
        let count = (already_admitted + admitted.len(), min_count);
        let enough = count.0 >= min_count;
        if !enough {
            *planned_resources = resources_before;
            planned.truncate(planned_before);
        }
        Plan { admitted, unschedulable, enough, count, short_ancestor: None, name: name.name.clone() }
    }

    fn apply_plan(&mut self, now: Instant, plan: Plan) {
        let can_admit = plan.enough && plan.short_ancestor.is_none();
        let message = match plan.short_ancestor {
            Some((count, min)) => format!("{count} of the {min} groups that have to be placed together"),
            None => format!("{} of the {} pods that PodGroup {:?} needs", plan.count.0, plan.count.1, plan.name),
        };
        for uid in plan.admitted {
            if can_admit {
                self.admit(now, &uid);
            } else {
                let message = admission::unschedulable(Vec::from([format!("node(s) had room for only {message}")]));
                self.mark_pending(now, &uid, reasons::UNSCHEDULABLE, message);
            }
        }
        for (uid, cause) in plan.unschedulable {
            match cause {
                // There is no preemption for part of a group.
                UnschedulableReason::InsufficientResources(lacking) => {
                    let reasons: Vec<String> = lacking.iter().map(admission::Insufficient::reason).collect();
                    self.mark_pending(now, &uid, reasons::UNSCHEDULABLE, admission::unschedulable(reasons));
                }
                other => self.handle_unschedulable(now, &uid, other),
            }
        }
    }
}
