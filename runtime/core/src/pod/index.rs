//! Finds a pod's slots and instances by container name.

use alloc::vec::Vec;

use super::Pod;
use crate::lookup::{self, ByName};
use crate::runtime::{Instance, RuntimeStatus};

impl Pod {
    /// Enters the slots that are new into the index.
    pub(super) fn index_slots(&mut self) {
        self.name_order.reserve_exact(self.slots.len() - self.name_order.len());
        for index in self.name_order.len()..self.slots.len() {
            let rank = self.rank(&self.slots[index].name);
            self.name_order.insert(rank, index);
        }
    }

    /// Prepares a pod from a record for lookups. A record has no index, and its instances may be in any order.
    pub(crate) fn rebuild_index(&mut self) {
        self.index_slots();

        let capacity = self.runtime.instances.len();
        let instances = core::mem::replace(&mut self.runtime.instances, Vec::with_capacity(capacity));
        for instance in instances.into_iter().rev() {
            self.runtime.insert_sorted(instance);
        }
    }

    pub(super) fn slot_named(&self, name: &str) -> Option<usize> {
        let index = *self.name_order.get(self.rank(name))?;
        lookup::is_same(&self.slots[index].name, name).then_some(index)
    }

    /// Returns the number of indexed slots whose names precede `name`.
    fn rank(&self, name: &str) -> usize {
        self.name_order.partition_point(|&index| lookup::compare(&self.slots[index].name, name).is_lt())
    }
}

/// Methods for the runtime state of a [`Pod`], whose instances are sorted by name.
impl RuntimeStatus {
    pub(super) fn sorted(&self) -> ByName<'_, Instance> {
        ByName::sorted(&self.instances)
    }

    pub(super) fn newest_mut(&mut self, name: &str) -> Option<&mut Instance> {
        let index = self.sorted().position(name)?;
        self.instances.get_mut(index)
    }

    /// Adds the newest instance of a container, and returns its index.
    pub(super) fn insert_sorted(&mut self, instance: Instance) -> usize {
        let index = lookup::insertion_point(&self.instances, &instance.name);
        self.instances.reserve_exact(1);
        self.instances.insert(index, instance);
        index
    }
}
