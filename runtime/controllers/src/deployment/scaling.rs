//! The sizes of a Deployment's ReplicaSets: the two strategies, and proportional scaling.

use serde_json::{Value, json};

use super::{DESIRED_REPLICAS, MAX_REPLICAS, Rollout, Set};
use crate::kinds::REPLICA_SET;
use crate::{Target, Write, order};

impl Rollout<'_> {
    fn max_replicas(&self) -> i64 {
        self.replicas + self.max_surge
    }

    /// Returns the annotations that record the size of the Deployment in a ReplicaSet.
    pub(super) fn size_annotations(&self) -> Value {
        json!({DESIRED_REPLICAS: self.replicas.to_string(), MAX_REPLICAS: self.max_replicas().to_string()})
    }

    /// Plans a new size for a ReplicaSet.
    fn scale(&mut self, index: usize, replicas: i64) {
        let set = &self.sets[index];
        let (name, before) = (set.name(), set.replicas);
        let is_annotated = set.annotation(DESIRED_REPLICAS) == Some(self.replicas)
            && set.annotation(MAX_REPLICAS) == Some(self.max_replicas());
        if replicas == before && (is_annotated || replicas == 0) {
            return;
        }
        let patch = json!({"metadata": {"annotations": self.size_annotations()}, "spec": {"replicas": replicas}});
        self.plan.writes.push(Write::Patch { target: Target::from_json(REPLICA_SET, set.object), patch });
        if replicas != before {
            let direction = if replicas > before { "up" } else { "down" };
            let message = format!("Scaled {direction} replica set {name} from {before} to {replicas}");
            self.plan.normal("ScalingReplicaSet", message);
        }
        self.sets[index].replicas = replicas;
    }

    /// Performs the next step of the strategy `RollingUpdate`.
    pub(super) fn roll(&mut self) {
        // Pods that a ReplicaSet has yet to delete still count towards the surge.
        let room = (self.max_replicas() - self.total(|set| set.replicas.max(set.counts.active))).max(0);
        let Some(new) = self.new else { return self.create_set(room.min(self.replicas)) };
        let size = (self.sets[new].replicas + room).min(self.replicas);
        if size != self.sets[new].replicas {
            return self.scale(new, size);
        }
        let min_available = self.replicas - self.max_unavailable;
        // Old pods that are not available go first, as long as enough old pods remain to reach the minimum again.
        let mut removable = self.old_replicas() + self.sets[new].available() - min_available;
        let mut sizes: Vec<(usize, i64)> = self.old_indexes().map(|index| (index, self.sets[index].replicas)).collect();
        // Pods that are not even ready precede those that only wait for `minReadySeconds`.
        for keeps_ready in [true, false] {
            for (index, size) in &mut sizes {
                let counts = self.sets[*index].counts;
                let kept = if keeps_ready { counts.ready } else { counts.available };
                let removed = (*size - kept).min(removable).max(0);
                removable -= removed;
                *size -= removed;
            }
        }
        let mut spare = self.total(Set::available) - min_available;
        for (index, size) in sizes {
            let removed = size.min(spare).max(0);
            spare -= removed;
            if size - removed != self.sets[index].replicas {
                self.scale(index, size - removed);
            }
        }
    }

    /// Performs the next step of the strategy `Recreate`.
    pub(super) fn recreate(&mut self) {
        if self.old_replicas() > 0 {
            self.old_indexes().for_each(|index| self.scale(index, 0));
        } else if !self.old_sets().any(Set::has_running_pods) {
            match self.new {
                Some(new) => self.scale(new, self.replicas),
                None => self.create_set(self.replicas),
            }
        } else if self.new.is_none() && self.old_sets().any(|set| self.is_handing_over(set)) {
            // The old pods stay for as long as the new version cannot start, and `rollout undo` needs its revision.
            self.create_set(0);
        }
    }

    fn is_handing_over(&self, set: &Set<'_>) -> bool {
        let old = husk_api::view::meta(&set.object["spec"]["template"]);
        set.counts.active > 0 && husk_api::trial::has_hand_over(old, self.spec.template().meta())
    }

    fn active_indexes(&self) -> Vec<usize> {
        (0..self.sets.len()).filter(|index| self.sets[*index].replicas > 0).collect()
    }

    /// Returns whether `spec.replicas` has changed since the ReplicaSets were last scaled.
    pub(super) fn is_resized(&self) -> bool {
        let active = self.active_indexes();
        let is_outdated =
            |index: &usize| self.sets[*index].annotation(DESIRED_REPLICAS).is_some_and(|n| n != self.replicas);
        // `Recreate` first removes the old pods, whatever their number.
        (self.is_rolling || self.old_replicas() == 0) && active.iter().any(is_outdated)
    }

    /// Applies `spec.replicas` without advancing the rollout.
    pub(super) fn resize(&mut self) {
        let is_saturated = |set: &Set<'_>| set.replicas == self.replicas && set.available() == self.replicas;
        match (self.active_indexes().as_slice(), self.new) {
            ([], new) => {
                let latest = new.or(self.sets.len().checked_sub(1));
                let is_draining = |index| Some(index) != latest && self.sets[index].has_running_pods();
                if let Some(latest) = latest.filter(|_| self.is_rolling || !(0..self.sets.len()).any(is_draining)) {
                    self.scale(latest, self.replicas);
                }
            }
            ([only], _) => self.scale(*only, self.replicas),
            (_, Some(new)) if is_saturated(&self.sets[new]) => {
                self.old_indexes().for_each(|index| self.scale(index, 0))
            }
            (active, _) if self.is_resized() => self.resize_proportionally(active),
            _ => {}
        }
    }

    /// Distributes a change of size over several ReplicaSets, in proportion to their sizes.
    fn resize_proportionally(&mut self, active: &[usize]) {
        let total = self.total(|set| set.replicas);
        let allowed = if self.replicas > 0 { self.max_replicas() } else { 0 };
        let mut remaining = allowed - total;
        let mut sizes: Vec<(usize, i64)> = active.iter().map(|index| (*index, self.sets[*index].replicas)).collect();
        // The largest set comes first. Among equal ones, the newest grows first and the oldest shrinks first.
        let is_growing = remaining > 0;
        order::sort_by_key(&mut sizes, |(index, size)| (-size, if is_growing { usize::MAX - index } else { *index }));
        for (index, size) in &mut sizes {
            let previous_max = self.sets[*index].annotation(MAX_REPLICAS).filter(|max| *max > 0).unwrap_or(total);
            let share = size.saturating_mul(allowed).saturating_add(previous_max / 2) / previous_max - *size;
            let change = share.clamp(remaining.min(0), remaining.max(0));
            *size += change;
            remaining -= change;
        }
        for (index, size) in sizes {
            let change = remaining.max(-size);
            remaining -= change;
            self.scale(index, size + change);
        }
    }
}
