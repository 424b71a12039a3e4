//! Support for RV32 in machine mode.
//!
//! No trap handler returns: the only interrupt that is taken is the timer's, which acts as a watchdog. In machine mode,
//! memory protection can only be permanent. It guards the end of the agent's stack, while fibers rely on their canary.

use core::arch::{asm, global_asm, naked_asm};

use husk_mcu::Processor as _;
use husk_mcu_wire::message::Cause;
use riscv::register::{mcause, mepc, mtval};

use crate::Core;
use crate::faults::{self, STACK_GUARD};

#[repr(align(16))]
struct Stack(#[expect(dead_code, reason = "accessed through the stack pointer")] [u8; 768]);
static mut HANDLER_STACK: Stack = Stack([0; _]);

unsafe extern "Rust" {
    /// Resets the board. Each board defines it, because the architecture has no reset mechanism.
    safe fn reset_board() -> !;
}

/// Sets up the stack guard.
pub fn start() {
    /// PMP configuration: locked, naturally aligned power-of-two region, no permissions.
    const FORBIDDEN: usize = 0x98;
    faults::paint_stack();
    let guard = (faults::stack().start | (STACK_GUARD / 2 - 1)) >> 2;
    // SAFETY: no data is stored in the guarded range.
    unsafe { asm!("csrw pmpaddr0, {}", "csrw pmpcfg0, {}", in(reg) guard, in(reg) FORBIDDEN) }
}

// Replaces the trap entry of riscv-rt, which trusts the stack pointer.
global_asm!(
    ".section .trap, \"ax\"", ".global _start_trap", ".balign 4", "_start_trap:", "la sp, {} + {}", "tail {}",
    sym HANDLER_STACK, const size_of::<Stack>(), sym trap,
);

extern "C" fn trap() -> ! {
    if mcause::read().is_interrupt() {
        Core.reset(Cause::Watchdog);
    }
    let is_guard = mtval::read().wrapping_sub(faults::stack().start) < STACK_GUARD;
    let cause = if is_guard { Cause::StackOverflow } else { Cause::HardFault(mepc::read() as u32) };
    // SAFETY: `fault` returns the stack pointer of an attempt.
    unsafe { give_up(faults::fault(cause)) }
}

/// Does nothing: memory protection cannot be moved in machine mode, so fiber stacks have no hardware guard.
pub(crate) fn guard(_: Option<usize>) {}

pub(crate) fn reset() -> ! {
    reset_board()
}

/// Emits `$op` for each callee-saved register and its stack slot.
macro_rules! kept {
    ($op:literal) => {
        concat!(".irp n, 0,1,2,3,4,5,6,7,8,9,10,11\n", $op, " s\\n, 4*\\n(sp)\n.endr\n", $op, " ra, 48(sp)")
    };
}

/// Runs `work` and returns `true`. Returns `false` if [`give_up`] is called with the value stored in `recovery_sp`.
#[unsafe(naked)]
pub(crate) unsafe extern "C" fn attempt(work: &mut &mut dyn FnMut(), recovery_sp: *mut usize) -> bool {
    naked_asm!(
        "addi sp, sp, -64", kept!("sw"), "sw sp, (a1)", "call {}", "li a0, 1", "lw ra, 48(sp)", "addi sp, sp, 64", "ret",
        sym faults::call,
    )
}

/// Aborts the running `attempt` by restoring its stack pointer and registers, like `longjmp`.
#[unsafe(naked)]
pub(crate) unsafe extern "C" fn give_up(recovery_sp: usize) -> ! {
    naked_asm!("mv sp, a0", "csrsi mstatus, 8", "li a0, 0", kept!("lw"), "addi sp, sp, 64", "ret")
}
