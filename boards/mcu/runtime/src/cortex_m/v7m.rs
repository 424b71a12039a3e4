//! The stack guards of ARMv7-M, which are MPU regions without access rights.

use cortex_m::peripheral::MPU;
use husk_mcu_wire::admission::GUARD;

use crate::faults::{self, STACK_GUARD};

/// Guards the end of the agent's stack.
pub(super) fn guard_stacks() {
    deny_access(0, Some(faults::stack().start), STACK_GUARD);
}

/// Moves the guard of the fiber stack to `address`, or removes it.
pub(crate) fn guard(address: Option<usize>) {
    deny_access(1, address, GUARD);
}

/// Configures an MPU region to deny access. `size` must be a power of two, and `address` a multiple of it.
fn deny_access(region: u32, address: Option<usize>, size: usize) {
    // SAFETY: no data is stored in the guarded range.
    unsafe {
        let mpu = &*MPU::PTR;
        mpu.rnr.write(region);
        mpu.rasr.write(0);
        if let Some(address) = address {
            mpu.rbar.write(address as u32);
            mpu.rasr.write((size.ilog2() - 1) << 1 | 1);
        }
    }
    cortex_m::asm::dsb();
    cortex_m::asm::isb();
}
