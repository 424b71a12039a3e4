//! The mechanisms that interrupt running guests.

use husk_compiler::Preemption;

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

/// Returns the kind of code that a node with these settings compiles.
pub(crate) fn preemption(metering: Metering, counter: FuelCounter) -> Preemption {
    match (metering, counter) {
        (Metering::Fuel, FuelCounter::Husk) => Preemption::HuskFuel,
        (Metering::Fuel, FuelCounter::Wasmtime) => Preemption::WasmtimeFuel,
        (Metering::Epochs, _) => Preemption::Epochs,
    }
}
