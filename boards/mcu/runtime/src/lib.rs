//! What boards have in common: the [`Core`] of each architecture with its faults, and stand-ins for what QEMU doesn't model.
//!
//! A board's `memory.x` puts the stack at the bottom of its memory, between `_stack_end` and `_stack_start`.

#![no_std]

#[cfg_attr(target_arch = "arm", path = "cortex_m.rs")]
#[cfg_attr(target_arch = "riscv32", path = "riscv.rs")]
pub mod arch;
pub mod emulated;
mod faults;

pub use faults::{Core, cause};

/// A register of a device.
#[derive(Clone, Copy)]
pub struct Register<T>(*mut T);

impl<T> Register<T> {
    /// The one at an address.
    ///
    /// # Safety
    /// The board has one there.
    pub const unsafe fn at(address: usize) -> Self {
        Self(address as *mut T)
    }

    /// What it says.
    pub fn read(self) -> T {
        // SAFETY: it is one.
        unsafe { self.0.read_volatile() }
    }

    /// Sets it.
    pub fn write(self, value: T) {
        // SAFETY: it is one.
        unsafe { self.0.write_volatile(value) }
    }
}
