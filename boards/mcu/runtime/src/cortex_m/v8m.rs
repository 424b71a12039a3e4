//! The stack guards of ARMv8-M.
//!
//! The stack limit registers guard the agent's stack and the handler stack. They cannot guard a fiber: wasmtime switches
//! to it from the agent's stack, which lies below the fiber's limit. The MPU does that instead.

use core::arch::asm;

use cortex_m::peripheral::MPU;
use husk_mcu_wire::admission::GUARD;

use crate::faults::{self, STACK_GUARD};

/// Granularity of an MPU region in bytes.
const GRANULE: usize = 32;
const ENABLED: u32 = 1;

/// Sets the limits of the agent's stack and of the handler stack, which must both be in use.
pub(super) fn guard_stacks() {
    // SAFETY: the MPU is disabled, and both stack pointers are above their limits.
    unsafe {
        // A boot ROM may have left regions enabled.
        let mpu = &*MPU::PTR;
        for region in 0..mpu._type.read() >> 8 & 0xff {
            mpu.rnr.write(region);
            mpu.rlar.write(0);
        }

        asm!("msr PSPLIM, {}", in(reg) faults::stack().start + STACK_GUARD);
        asm!("msr MSPLIM, {}", in(reg) &raw const super::HANDLER_STACK);
    }
}

/// Moves the guard of the fiber stack to `address`, or removes it.
pub(crate) fn guard(address: Option<usize>) {
    // This MPU has no permission that denies privileged reads, but any access faults where two regions overlap.
    for region in 0..2 {
        // SAFETY: no data is stored in the guarded range.
        unsafe {
            let mpu = &*MPU::PTR;
            mpu.rnr.write(region);
            mpu.rlar.write(0);
            if let Some(address) = address {
                mpu.rbar.write(address as u32);
                mpu.rlar.write((address + GUARD - GRANULE) as u32 | ENABLED);
            }
        }
    }
    cortex_m::asm::dsb();
    cortex_m::asm::isb();
}
