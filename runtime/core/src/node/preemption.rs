//! Preemption of lower-priority pods (RES-08).

use alloc::collections::BTreeSet;
use alloc::string::ToString;
use alloc::vec::Vec;
use core::cmp::Reverse;

use super::Node;
use super::allocations::charge_of;
use crate::admission;
use crate::disruption::BudgetAllowance;
use crate::io::PodUid;
use crate::pod::Pod;
use crate::spec::ResourceList;
use crate::time::Instant;

impl Node {
    /// Sets the disruption budgets. Among the pods that could be preempted, those whose budgets allow it are preferred.
    pub fn set_disruption_budgets(&mut self, budgets: Vec<BudgetAllowance>) {
        self.budgets = budgets;
    }

    /// Preempts lower-priority pods if that lets the pod fit. Returns true if enough resources are being freed.
    pub(super) fn preempt_for(&mut self, now: Instant, uid: &PodUid) -> bool {
        let holds_resources = |uid: &PodUid| self.pods.get(uid).is_some_and(Pod::holds_resources);
        let Some(pod) = self.pods.get(uid) else { return false };
        if pod.nomination.as_ref().is_some_and(|terminating| terminating.iter().any(holds_resources)) {
            return true;
        }
        let (chosen, terminating) = match self.victims(pod) {
            Some(Victims { chosen, terminating }) => (chosen, Some(terminating)),
            None => (Vec::new(), None),
        };
        let is_freeing = terminating.is_some();
        self.with_pod(now, uid, |pod, _| pod.nomination = terminating);
        let preemptor = uid.to_string();
        for victim in chosen {
            self.with_pod(now, &victim, |pod, context| pod.preempt(&preemptor, context));
        }
        is_freeing
    }

    /// Selects a minimal set of victims: assumes that all lower-priority pods are removed, then keeps as many as fit,
    /// first those that a budget protects and then by priority.
    fn victims(&self, pod: &Pod) -> Option<Victims> {
        let (is_bound, is_critical) = (self.bound.contains(&pod.uid), pod.spec.has_critical_priority());
        if pod.spec.placement.never_preempts && !is_bound {
            return None;
        }
        // As on a kubelet, a bound pod preempts only if it is critical. Otherwise it awaits the terminating pods.
        let priority = if is_bound && !is_critical { i32::MIN } else { pod.spec.priority() };
        let mut used = self.allocations.used_or_reserved(pod);
        let charge = charge_of(pod);
        let fits = |used: &ResourceList| admission::insufficient(&self.state, used, &charge).is_empty();
        let holders = self.allocations.preemption_candidates(priority).filter_map(|uid| self.pods.get(uid));
        let mut terminating = BTreeSet::new();
        let mut candidates: Vec<&Pod> = Vec::new();
        for holder in holders {
            if holder.is_terminating() {
                terminating.insert(holder.uid.clone());
            } else if !holder.meta.is_static && (is_critical || !self.bound.contains(&holder.uid)) {
                candidates.push(holder);
            } else {
                continue;
            }
            if let Some(charge) = &holder.charged {
                admission::release(&mut used, charge);
            }
        }
        if !fits(&used) {
            return None;
        }
        candidates.sort_by_key(|other| (Reverse(other.spec.priority()), other.status.start_time, other.accepted));
        let mut chosen = Vec::new();
        for candidate in self.protected_first(candidates) {
            let Some(charge) = &candidate.charged else { continue };
            let mut used_if_kept = used.clone();
            admission::charge(&mut used_if_kept, charge);
            if fits(&used_if_kept) {
                used = used_if_kept;
            } else {
                chosen.push(candidate.uid.clone());
            }
        }
        terminating.extend(chosen.iter().cloned());
        (!terminating.is_empty()).then_some(Victims { chosen, terminating })
    }

    /// Moves the pods whose preemption would violate a budget to the front, and otherwise keeps the order.
    fn protected_first<'a>(&self, pods: Vec<&'a Pod>) -> Vec<&'a Pod> {
        let mut allowed: Vec<i64> = self.budgets.iter().map(|budget| budget.disruptions_allowed).collect();
        let (mut protected, mut others) = (Vec::new(), Vec::new());
        for pod in pods {
            let mut is_protected = false;
            for (budget, allowed) in self.budgets.iter().zip(&mut allowed) {
                if budget.namespace == pod.meta.namespace && budget.selector.matches(&pod.meta.labels) {
                    *allowed = allowed.saturating_sub(1);
                    is_protected |= *allowed < 0;
                }
            }
            if is_protected { protected.push(pod) } else { others.push(pod) }
        }
        protected.append(&mut others);
        protected
    }
}

struct Victims {
    /// Pods to preempt.
    chosen: Vec<PodUid>,
    /// All pods that must terminate, including those that are already terminating.
    terminating: BTreeSet<PodUid>,
}
