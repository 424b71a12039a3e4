//! The mechanisms that interrupt running guests, and the fuel account of an instance that counts its own fuel.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use husk_meter::{Meter, OutOfFuel, Step};
use wasmtime::ModuleVersionStrategy;

use crate::scheduler;
use crate::target::ENGINE_VERSION;

/// The mechanism that preempts CPU-bound guests, so that others can run and they can be killed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Metering {
    /// Guests count the instructions that they execute, and yield after each slice of fuel.
    #[default]
    Fuel,
    /// Guests check an epoch counter that advances every millisecond. There are no fuel budgets, and only time is
    /// measured.
    Epochs,
}

/// The code that counts instructions under [`Metering::Fuel`]. Both counters use the same unit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum FuelCounter {
    /// Modules are rewritten to count their own fuel, which is faster. The engine also runs code that was precompiled
    /// for wasmtime's counter, and uses that counter for a module that it cannot rewrite.
    #[default]
    Husk,
    /// wasmtime's compiler inserts the counter. The engine runs no rewritten code, unless it has no compiler and a
    /// module has no other code.
    Wasmtime,
}

/// The way in which a piece of compiled code is interrupted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Preemption {
    HuskFuel,
    WasmtimeFuel,
    Epochs,
}

impl Preemption {
    pub(crate) fn new(metering: Metering, counter: FuelCounter) -> Self {
        match (metering, counter) {
            (Metering::Fuel, FuelCounter::Husk) => Self::HuskFuel,
            (Metering::Fuel, FuelCounter::Wasmtime) => Self::WasmtimeFuel,
            (Metering::Epochs, _) => Self::Epochs,
        }
    }

    /// Returns the kind of code that an engine runs.
    pub(crate) fn from_engine(engine: &wasmtime::Engine) -> Self {
        match (engine.get_consume_fuel(), engine.get_epoch_interruption()) {
            (true, _) => Self::WasmtimeFuel,
            (false, true) => Self::Epochs,
            (false, false) => Self::HuskFuel,
        }
    }

    /// Returns the other kind of code that a node with this setting runs.
    pub(crate) fn fallback(self) -> Option<Self> {
        (self == Self::HuskFuel).then_some(Self::WasmtimeFuel)
    }

    /// Returns the kind of code that a node with this setting runs only if a module could not start otherwise.
    pub(crate) fn last_resort(self) -> Option<Self> {
        (self == Self::WasmtimeFuel && !crate::HAS_COMPILER).then_some(Self::HuskFuel)
    }

    pub(crate) fn configure(self, config: &mut wasmtime::Config) {
        config.consume_fuel(self == Self::WasmtimeFuel).epoch_interruption(self == Self::Epochs);
        if self == Self::HuskFuel {
            // Code without any metering has the same settings, and could never be stopped. wasmtime writes this version
            // into the code and rejects every other, so the engine loads only what went through the rewrite.
            let version = ModuleVersionStrategy::Custom(format!("{ENGINE_VERSION}+husk-fuel"));
            config.module_version(version).expect("the version is shorter than 256 bytes");
        }
    }
}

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
