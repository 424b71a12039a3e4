//! The garbage collector. Each step writes only to the object that it examines, so any order of steps is correct.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::index::{Deletion, Entry, FOREGROUND, Index, JOB_TRACKING, ORPHAN, Owner};
use super::{ServedKind, find};
use crate::json::{self, items, text};
use crate::kinds::JOB;
use crate::{Plan, Propagation, Target, Write};

/// The garbage collector's view of one object.
pub(super) struct Collector<'a> {
    pub(super) index: &'a Index,
    pub(super) served: &'a [ServedKind],
    pub(super) uid: &'a str,
    pub(super) entry: &'a Entry,
}

impl Collector<'_> {
    /// Returns the entry of an owner, unless it is unknown or in another namespace.
    fn owner(&self, owner: &Owner) -> Option<&Entry> {
        self.index.get(&owner.uid).filter(|found| found.can_own(self.entry))
    }

    /// Returns where an owner would be stored, or `None` if its absence must not cause a deletion.
    fn location(&self, owner: &Owner) -> Option<Target> {
        let served = self.served.iter().find(|served| Some(served.kind) == owner.kind)?;
        let namespace = if served.is_namespaced { &*self.entry.namespace } else { "" };
        let (name, uid) = ((*owner.name).into(), (*owner.uid).into());
        let is_resolvable = !served.is_namespaced || !namespace.is_empty();
        is_resolvable.then(|| Target { kind: served.kind, namespace: namespace.into(), name, uid })
    }

    /// Returns the objects to load, or `None` if there is nothing to do. They include the owners that seem to be gone,
    /// because an object can be observed before its owner.
    pub(super) fn reads(&self) -> Option<Vec<Target>> {
        let owners = &self.entry.owners;
        let is_in_doubt =
            |owner: &Owner| self.owner(owner).is_none_or(|found| found.deletion != Deletion::NotRequested);
        let has_work = owners.iter().any(is_in_doubt)
            || self.entry.is_tracked && self.job().is_none()
            || self.finished_finalizer().is_some();
        let unknown =
            owners.iter().filter(|owner| self.owner(owner).is_none()).filter_map(|owner| self.location(owner));
        has_work.then(|| unknown.chain([self.entry.target(self.uid)]).collect())
    }

    fn job(&self) -> Option<&Owner> {
        self.entry.controller().filter(|owner| owner.kind == Some(JOB))
    }

    /// Returns the state of an owner, or `None` if it is gone.
    fn state(&self, owner: &Owner, loaded: &[&Value]) -> Option<Deletion> {
        match (self.owner(owner), self.location(owner)) {
            (Some(found), _) => Some(found.deletion),
            (None, Some(_)) => find(loaded, &owner.uid).map(|_| Deletion::NotRequested),
            (None, None) => Some(Deletion::NotRequested),
        }
    }

    /// Returns the finalizer of a propagation policy whose work is done.
    fn finished_finalizer(&self) -> Option<&'static str> {
        let mut dependents = self.index.dependents(self.uid).filter(|(_, dependent, _)| self.entry.can_own(dependent));
        match self.entry.deletion {
            Deletion::Orphaning => dependents.next().is_none().then_some(ORPHAN),
            Deletion::Foreground => {
                // In a cycle of owners, a dependent also waits for this object.
                let waiting = self.waiting_owners();
                let is_blocked =
                    dependents.any(|(uid, _, reference)| reference.is_blocked && !waiting.contains(&**uid));
                (!is_blocked).then_some(FOREGROUND)
            }
            Deletion::NotRequested | Deletion::Requested => None,
        }
    }

    /// Returns the direct and indirect owners whose foreground deletion waits for this object.
    fn waiting_owners(&self) -> BTreeSet<&str> {
        let (mut found, mut unvisited) = (BTreeSet::new(), vec![self.entry]);
        while let Some(entry) = unvisited.pop() {
            for reference in entry.owners.iter().filter(|reference| reference.is_blocked) {
                let owner = self.index.get(&reference.uid).filter(|owner| owner.deletion == Deletion::Foreground);
                unvisited.extend(owner.filter(|_| found.insert(&*reference.uid)));
            }
        }
        found
    }

    /// Plans the next step for the object.
    pub(super) fn plan(&self, object: &Value, loaded: &[&Value]) -> Plan {
        let (mut plan, metadata, target) = (Plan::default(), &object["metadata"], self.entry.target(self.uid));
        let states: Vec<_> = self.entry.owners.iter().map(|owner| self.state(owner, loaded)).collect();
        self.warn_about_namespaces(&mut plan);
        let keeps_alive =
            |state: &Option<Deletion>| matches!(state, Some(Deletion::NotRequested | Deletion::Requested));
        let is_garbage =
            !states.is_empty() && !states.iter().any(|state| keeps_alive(state) || *state == Some(Deletion::Orphaning));

        let mut patch = json!({});
        if !is_garbage && !states.iter().all(keeps_alive) {
            let references = items(&metadata["ownerReferences"]).iter().zip(&states);
            patch["ownerReferences"] = list(references.filter(|(_, state)| keeps_alive(state)).map(|(owner, _)| owner));
        }
        let is_counted = self.job().is_some_and(|job| self.state(job, loaded) == Some(Deletion::NotRequested));
        let finished = [self.finished_finalizer(), (self.entry.is_tracked && !is_counted).then_some(JOB_TRACKING)];
        if finished != [None; 2] {
            let finalizers = items(&metadata["finalizers"]).iter();
            patch["finalizers"] = list(finalizers.filter(|finalizer| !finished.contains(&Some(text(finalizer)))));
        }
        if patch != json!({}) {
            patch["resourceVersion"] = metadata["resourceVersion"].clone();
            plan.writes.push(Write::Patch { target: target.clone(), patch: json!({"metadata": patch}) });
        }
        if is_garbage && self.entry.deletion == Deletion::NotRequested {
            let is_awaited =
                states.contains(&Some(Deletion::Foreground)) && self.index.dependents(self.uid).next().is_some();
            let propagation = if json::has_finalizer(object, ORPHAN) && !is_awaited {
                Propagation::Orphan
            } else if is_awaited || json::has_finalizer(object, FOREGROUND) {
                Propagation::Foreground
            } else {
                Propagation::Background
            };
            plan.writes.push(Write::Delete { target, propagation });
        }
        plan
    }

    /// Reports that the object is its own direct or indirect owner.
    pub(super) fn warn_about_cycle(&self, plan: &mut Plan) {
        let name = |owner: &Owner| Some(format!("{} {:?}", self.owner(owner)?.kind.name, owner.name));
        let owners = self.entry.owners.iter().filter_map(name).collect::<Vec<_>>().join(", ");
        let message = format!(
            "ownerReferences ({owners}) lead back to this object, so the objects of the cycle keep each other from \
             being garbage collected; remove a reference, or delete one of the objects"
        );
        plan.warning("OwnerRefCycle", message);
    }

    fn warn_about_namespaces(&self, plan: &mut Plan) {
        for owner in &self.entry.owners {
            if let Some(found) = self.index.get(&owner.uid).filter(|found| !found.can_own(self.entry)) {
                let (kind, namespace) = (found.kind, &self.entry.namespace);
                let reference = format!(
                    "[{}/{}, namespace: {namespace}, name: {}, uid: {}]",
                    kind.api_version, kind.name, owner.name, owner.uid
                );
                let message = format!("ownerRef {reference} does not exist in namespace {namespace:?}");
                plan.warning("OwnerRefInvalidNamespace", message);
            }
        }
    }
}

/// Returns a list for a merge patch. An empty one becomes null, which removes the field.
pub(super) fn list<'a>(items: impl Iterator<Item = &'a Value>) -> Value {
    let items: Vec<Value> = items.cloned().collect();
    if items.is_empty() { Value::Null } else { items.into() }
}
