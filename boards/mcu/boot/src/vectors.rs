//! The vector table that is in effect until the firmware installs its own. A firmware that faults earlier would
//! otherwise depend on handlers that may be as broken as the rest of it, and lock up the CPU.

use core::arch::naked_asm;

use cortex_m::peripheral::SCB;

/// The system exceptions. No interrupt is raised before the firmware starts. The alignment suits 240 interrupts.
#[repr(C, align(1024))]
struct Table([extern "C" fn() -> !; 16]);

static TABLE: Table = Table([reset; _]);

/// Makes every exception reset the chip.
pub(crate) fn reset_on_exception() {
    // SAFETY: the table is static, and its handler needs no state.
    unsafe { (*SCB::PTR).vtor.write(&raw const TABLE as u32) }
}

/// Resets the chip without using the stack, whose pointer may be invalid.
#[unsafe(naked)]
pub(crate) extern "C" fn reset() -> ! {
    // Write the key and SYSRESETREQ to AIRCR.
    naked_asm!("ldr r0, =0xe000ed0c", "ldr r1, =0x05fa0004", "dsb", "str r1, [r0]", "dsb", "2: b 2b", ".ltorg")
}
