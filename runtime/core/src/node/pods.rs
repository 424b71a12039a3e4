//! The pods of a node, by uid.

use alloc::boxed::Box;
use alloc::collections::BTreeMap;

use crate::io::PodUid;
use crate::pod::Pod;

/// The pods of a node, by uid.
///
/// Each pod is boxed, because B-tree leaves are often half empty.
#[derive(Debug, Default)]
pub(super) struct Pods {
    all: BTreeMap<PodUid, Box<Pod>>,
    /// Number of pod accesses.
    #[cfg(test)]
    accesses: core::cell::Cell<u64>,
}

impl Pods {
    pub(super) fn get(&self, uid: &PodUid) -> Option<&Pod> {
        self.count_access();
        self.all.get(uid).map(|pod| &**pod)
    }

    pub(super) fn get_mut(&mut self, uid: &PodUid) -> Option<&mut Pod> {
        self.count_access();
        self.all.get_mut(uid).map(|pod| &mut **pod)
    }

    pub(super) fn contains(&self, uid: &PodUid) -> bool {
        self.all.contains_key(uid)
    }

    pub(super) fn insert(&mut self, pod: Box<Pod>) {
        self.all.insert(pod.uid.clone(), pod);
    }

    pub(super) fn remove(&mut self, uid: &PodUid) -> Option<Box<Pod>> {
        self.all.remove(uid)
    }

    /// Iterates over all pods. Use this only for node-wide operations, not for events about one pod.
    pub(super) fn iter(&self) -> impl Iterator<Item = &Pod> + Clone {
        self.all.values().map(|pod| {
            self.count_access();
            &**pod
        })
    }

    /// Counts one pod access in tests, which check that an event does not scan unrelated pods.
    fn count_access(&self) {
        #[cfg(test)]
        self.accesses.set(self.accesses.get() + 1);
    }
}

#[cfg(test)]
mod tests {
    use std::borrow::ToOwned;
    use std::boxed::Box;

    use super::super::Node;
    use crate::admission::NodeState;
    use crate::io::Input;
    use crate::quantity::{Notation, Quantity};
    use crate::tests_fleet::{EVENTS, Fleet};

    fn accesses(node: &Node) -> u64 {
        node.pods.accesses.get()
    }

    #[test]
    fn event_accesses_only_its_own_pod() {
        let [few, many] = [3, 1000].map(|idle| {
            let mut fleet = Fleet::new(idle);
            EVENTS.map(|event| {
                let before = accesses(&fleet.node);
                (event.run)(&mut fleet);
                (event.name, accesses(&fleet.node) - before)
            })
        });
        assert_eq!(few, many);
        for (name, accesses) in few {
            // Each action and each response costs a few accesses, none of them to other pods.
            assert!(accesses <= 60, "{name}: {accesses}");
        }
    }

    /// Returns a node whose pod capacity is fully used, with `waiting` pending pods.
    fn full(waiting: usize) -> Fleet {
        let mut fleet = Fleet::new(100);
        set_pod_capacity(&mut fleet, 101);
        for n in 0..waiting {
            fleet.idle_pod(100 + n);
        }
        fleet
    }

    fn set_pod_capacity(fleet: &mut Fleet, count: i64) {
        let allocatable = [("pods".to_owned(), Quantity::new(count, Notation::Decimal))].into();
        let state = Box::new(NodeState { allocatable: Some(allocatable), ..NodeState::default() });
        fleet.node.handle(fleet.now, Input::NodeChanged { state });
    }

    fn running(fleet: &Fleet) -> i64 {
        fleet.node.used()["pods"].value()
    }

    #[test]
    fn pending_pod_is_retried_only_when_capacity_changes() {
        let [without, with] = [0, 1].map(|waiting| {
            let mut fleet = full(waiting);
            assert_eq!(running(&fleet), 101);
            let events = EVENTS.map(|event| {
                let before = accesses(&fleet.node);
                (event.run)(&mut fleet);
                (event.name, accesses(&fleet.node) - before)
            });
            assert_eq!(running(&fleet), 101, "the pod is still pending");
            let before = accesses(&fleet.node);
            set_pod_capacity(&mut fleet, 102);
            (events, accesses(&fleet.node) - before, running(&fleet))
        });
        assert_eq!(without.0, with.0);
        assert!(without.1 < with.1, "{} accesses, {} with a pending pod", without.1, with.1);
        assert_eq!((without.2, with.2), (101, 102));
    }
}
