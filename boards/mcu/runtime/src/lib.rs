//! Code shared by all boards: the [`Core`] and fault handling of each architecture, and emulations of hardware that
//! QEMU does not model.
//!
//! A board's `memory.x` puts the stack at the bottom of its memory, between `_stack_end` and `_stack_start`.

#![no_std]

extern crate alloc;

#[cfg_attr(target_arch = "arm", path = "cortex_m.rs")]
#[cfg_attr(target_arch = "riscv32", path = "riscv.rs")]
pub mod arch;
pub mod chip;
pub mod emulated;
#[cfg(feature = "ethernet")]
pub mod ethernet;
mod faults;
pub mod i2c;
#[cfg(target_arch = "arm")]
pub mod serial;

pub use faults::{Core, cause};

/// A memory-mapped device register.
#[derive(Clone, Copy)]
pub struct Register<T>(*mut T);

impl<T> Register<T> {
    /// Returns the register at `address`.
    ///
    /// # Safety
    /// The board must have a register at that address.
    pub const unsafe fn at(address: usize) -> Self {
        Self(address as *mut T)
    }

    /// Reads the register.
    pub fn read(self) -> T {
        // SAFETY: the caller of `at` guaranteed that the address is a register.
        unsafe { self.0.read_volatile() }
    }

    /// Writes the register.
    pub fn write(self, value: T) {
        // SAFETY: the caller of `at` guaranteed that the address is a register.
        unsafe { self.0.write_volatile(value) }
    }
}
