//! Orders runnable pods or containers by virtual runtime.

use alloc::collections::BTreeSet;

use super::QUANTUM;
use crate::time::Duration;

/// CPU time used, scaled by weight, in nanoseconds at weight 1024. The entity with the lowest value runs next.
type VirtualTime = u128;

/// Maximum virtual time by which an entity can lag behind the clock. An entity that sleeps briefly keeps its position,
/// which compensates for the others overrunning their share meanwhile. One that sleeps longer, or cannot use its share
/// because it is single-threaded, keeps only this much credit.
const CREDIT: VirtualTime = 20_000_000;

/// A pod or container that competes for the CPU.
#[derive(Clone, Debug)]
pub(super) struct SchedEntity {
    weight: u64,
    virtual_runtime: VirtualTime,
    is_ready: bool,
}

impl SchedEntity {
    pub(super) fn new(weight: u64) -> Self {
        Self { weight, virtual_runtime: 0, is_ready: false }
    }

    /// Returns the time slice: at most [`QUANTUM`], and short enough that briefly sleeping entities keep their credit.
    pub(super) fn quantum(&self) -> Duration {
        let nanos = CREDIT * VirtualTime::from(self.weight) / 1024;
        QUANTUM.min(Duration::from_nanos(u64::try_from(nanos).unwrap_or(u64::MAX)))
    }

    fn in_virtual_time(&self, used: Duration) -> VirtualTime {
        let scaled = used.as_nanos() * 1024;
        // A 32-bit CPU divides 128-bit values one bit at a time, which takes thousands of instructions.
        match u64::try_from(scaled) {
            Ok(scaled) => (scaled / self.weight).into(),
            Err(_) => scaled / VirtualTime::from(self.weight),
        }
    }

    /// Returns the credit, which is limited to one short burst of CPU time regardless of weight.
    fn credit(&self) -> VirtualTime {
        CREDIT * 1024 / VirtualTime::from(self.weight.max(1024))
    }

    /// Sets the weight.
    pub(super) fn set_weight(&mut self, weight: u64) {
        self.weight = weight;
    }
}

/// The runnable entities at one level of the hierarchy.
#[derive(Clone, Debug)]
pub(super) struct Order<K> {
    ready: BTreeSet<(VirtualTime, K)>,
    /// Virtual time of the most recently scheduled entities. It never decreases.
    clock: VirtualTime,
}

impl<K> Default for Order<K> {
    fn default() -> Self {
        Self { ready: BTreeSet::new(), clock: 0 }
    }
}

impl<K: Copy + Ord> Order<K> {
    /// Marks the entity as runnable.
    pub(super) fn add(&mut self, key: K, entity: &mut SchedEntity) {
        if !entity.is_ready {
            entity.is_ready = true;
            entity.virtual_runtime = entity.virtual_runtime.max(self.clock.saturating_sub(entity.credit()));
            self.ready.insert((entity.virtual_runtime, key));
        }
    }

    /// Marks the entity as not runnable, because it is idle or throttled.
    pub(super) fn remove(&mut self, key: K, entity: &mut SchedEntity) {
        if entity.is_ready {
            entity.is_ready = false;
            self.ready.remove(&(entity.virtual_runtime, key));
        }
    }

    /// Returns the entity that runs next, without removing it.
    pub(super) fn first(&mut self) -> Option<K> {
        let (used, key) = self.ready.first().copied()?;
        self.clock = self.clock.max(used);
        Some(key)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.ready.is_empty()
    }

    /// Returns true if a runnable entity had less virtual time than `entity` at the start of the current time
    /// slice. `so_far` is the CPU time used in that slice.
    pub(super) fn has_better(&self, entity: &SchedEntity, so_far: Duration) -> bool {
        let runtime_at_slice_start = entity.virtual_runtime.saturating_sub(entity.in_virtual_time(so_far));
        self.ready.first().is_some_and(|(used, _)| *used < runtime_at_slice_start)
    }

    /// Charges `used` CPU time to the entity.
    pub(super) fn spend(&mut self, key: K, entity: &mut SchedEntity, used: Duration) {
        let was_ready = entity.is_ready;
        self.remove(key, entity);
        entity.virtual_runtime = entity.virtual_runtime.saturating_add(entity.in_virtual_time(used));
        if was_ready {
            self.add(key, entity);
        } else if self.ready.is_empty() {
            // The CPU was uncontended, so the other entities gain no credit from this usage.
            self.clock = self.clock.max(entity.virtual_runtime);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn virtual_time_is_exact_around_64_bits() {
        for nanos in [0, 1_000_000, (1 << 54) - 1, 1 << 54, u64::MAX] {
            let expected = VirtualTime::from(nanos) * 1024 / 3;
            assert_eq!(SchedEntity::new(3).in_virtual_time(Duration::from_nanos(nanos)), expected);
        }
    }
}
