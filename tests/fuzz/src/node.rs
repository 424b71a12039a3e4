//! Fuzzes operations on a node. The pod lifecycle invariants must hold for any operations in any order.

mod check;
mod world;

use crate::life::Life;
use world::World;

/// Performs all operations, then deletes all pods and checks that nothing remains.
pub fn operations(life: Life) {
    let mut world = World::new(life.unvalidated, life.low_gc_threshold);
    for operation in life.operations {
        world.perform(operation);
    }
    world.finish();
}

/// Performs all operations and returns the persisted pod records, without deleting the pods.
pub(crate) fn records(life: Life) -> Vec<Vec<u8>> {
    let mut world = World::new(life.unvalidated, life.low_gc_threshold);
    for operation in life.operations {
        world.perform(operation);
    }
    world.stored.into_values().collect()
}
