//! Projects the owners of a workload's `spec.replicas` onto its `Scale`, and back.

use super::entries::{Entry, Manager, Operation, Owners};
use super::set::FieldSet;
use crate::resource::Resource;
use crate::resources::workloads::SCALES;

const REPLICAS: &str = "spec.replicas";

impl Owners {
    /// Returns the owners of the workload's `Scale`.
    pub(crate) fn to_scale(&self) -> Self {
        self.replica_owners(&SCALES)
    }

    /// Makes the owners of a `Scale` the only owners of the workload's replicas.
    pub(crate) fn merge_scale(&mut self, scale: &Self, workload: &Resource) {
        let replicas = FieldSet::from_paths(&[REPLICAS]);
        self.0.values_mut().for_each(|entry| drop(entry.set.extract(&replicas)));
        for (manager, owner) in scale.replica_owners(workload).0 {
            // As upstream, a write to the scale records no time.
            let new = Entry { api_version: owner.api_version, ..Entry::default() };
            self.0.entry(manager).or_insert(new).set.add(owner.set);
        }
        self.drop_empty();
    }

    /// Returns the managers that own the replicas, with only that field and the API version of `resource`.
    fn replica_owners(&self, resource: &Resource) -> Self {
        let convert = |(manager, entry): (&Manager, &Entry)| {
            let mut manager = manager.clone();
            if let Operation::Update(version) = &mut manager.operation {
                *version = resource.api_version();
            }
            let set = FieldSet::from_paths(&[REPLICAS]);
            (manager, Entry { set, api_version: resource.api_version(), time: entry.time.clone() })
        };
        Self(self.0.iter().filter(|(_, entry)| entry.set.get(REPLICAS).is_some()).map(convert).collect())
    }
}
