//! The fuel account of an instance that counts its own fuel.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use husk_meter::{Meter, OutOfFuel, Step};

use crate::limits::scheduler;

/// The fuel account of an instance that counts its own fuel.
#[derive(Debug)]
pub(crate) struct FuelAccount {
    meter: Meter,
    /// Fuel consumed by all instances of the container.
    consumed: Arc<AtomicU64>,
}

impl FuelAccount {
    pub(crate) fn new(budget: Option<u64>, slice: u64, consumed: Arc<AtomicU64>) -> Self {
        Self { meter: Meter::new(budget, slice), consumed }
    }

    /// Returns the total fuel that the instance has reported.
    pub(crate) fn reported(&self) -> u64 {
        self.meter.consumed()
    }

    /// Records the fuel that the instance reports, and yields if its slice has ended.
    pub(crate) async fn charge(&mut self, fuel: u64) -> wasmtime::Result<()> {
        self.consumed.fetch_add(fuel, Ordering::Relaxed);
        match self.meter.charge(fuel) {
            Ok(Step::Yield) if scheduler::is_slice_expired() => scheduler::yield_now().await,
            Ok(_) => {}
            Err(OutOfFuel) => return Err(wasmtime::Trap::OutOfFuel.into()),
        }
        Ok(())
    }
}
