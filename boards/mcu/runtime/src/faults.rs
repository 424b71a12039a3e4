//! Fault and panic handling. A fault inside `Processor::attempt` (an "attempt") makes that call return an error. Any
//! other fault records its cause and resets the board.

use core::mem::MaybeUninit;
use core::ops::Range;
use core::panic::PanicInfo;
use core::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use husk_mcu::Processor;
use husk_mcu_wire::message::Cause;

use crate::arch;

/// Size in bytes of the inaccessible guard at the end of the agent's stack.
pub(crate) const STACK_GUARD: usize = 256;
/// Fill pattern for measuring stack usage.
const PAINT: u32 = 0x5a5a_a5a5;
/// Magic bytes that distinguish a recorded cause from uninitialized memory after a power loss.
const CAUSE_MAGIC: [u8; 4] = *b"husk";

/// Stack pointer to restore when aborting the current attempt, or 0 outside an attempt.
pub(crate) static RECOVERY_SP: AtomicUsize = AtomicUsize::new(0);

/// The last recorded cause. It survives a reset.
#[unsafe(link_section = ".uninit.NOTE")]
static mut SAVED_CAUSE: MaybeUninit<[u8; 12]> = MaybeUninit::uninit();

fn save_cause(cause: Cause) {
    let mut bytes = [0; _];
    let _ = postcard::to_slice(&(CAUSE_MAGIC, cause), &mut bytes);
    // SAFETY: there is a single CPU core, and code that is interrupted for this write never resumes.
    unsafe { (&raw mut SAVED_CAUSE).write_volatile(MaybeUninit::new(bytes)) }
}

/// Returns and clears the recorded cause of the last reset, if any.
pub fn cause() -> Option<Cause> {
    // SAFETY: the memory holds arbitrary bits after a boot, and `black_box` hides from the compiler that it is
    // uninitialized.
    let bytes = unsafe { (*core::hint::black_box(&raw mut SAVED_CAUSE)).assume_init_mut() };
    let (mark, cause) = bytes.split_first_chunk_mut()?;
    (core::mem::take(mark) == CAUSE_MAGIC).then(|| postcard::from_bytes(cause).ok())?
}

/// Records a fault and returns the stack pointer for aborting the current attempt. Resets the board if there is no
/// attempt.
pub(crate) fn fault(cause: Cause) -> usize {
    save_cause(cause);
    match RECOVERY_SP.swap(0, Relaxed) {
        0 => arch::reset(),
        recovery_sp => recovery_sp,
    }
}

/// Fallback handler. The firmware compiles each panic to an illegal instruction, because the panic messages would take
/// 40 kB.
#[panic_handler]
fn panic(_: &PanicInfo<'_>) -> ! {
    // SAFETY: `fault` returns the stack pointer of an attempt.
    unsafe { arch::give_up(fault(Cause::HardFault(0))) }
}

/// Returns the address range of the stack, including its guard.
pub(crate) fn stack() -> Range<usize> {
    unsafe extern "C" {
        static _stack_end: u8;
        static _stack_start: u8;
    }
    &raw const _stack_end as usize..&raw const _stack_start as usize
}

#[inline(never)]
pub(crate) fn paint_stack() {
    let here = 0_u8;
    for at in (stack().start + STACK_GUARD..&raw const here as usize - 256).step_by(4) {
        // SAFETY: the address is well below the part of the stack that is in use.
        unsafe { (at as *mut u32).write_volatile(PAINT) }
    }
}

/// Trampoline through which [`arch::attempt`] calls the closure.
pub(crate) extern "C" fn call(work: &mut &mut dyn FnMut()) {
    work();
}

/// The CPU.
pub struct Core;

impl Processor for Core {
    unsafe fn attempt(&self, guard: Option<usize>, mut work: &mut dyn FnMut()) -> Result<(), Cause> {
        arch::guard(guard);
        // SAFETY: guaranteed by the caller.
        let is_done = unsafe { arch::attempt(&mut work, RECOVERY_SP.as_ptr()) };
        RECOVERY_SP.store(0, Relaxed);
        arch::guard(None);
        if is_done { Ok(()) } else { Err(cause().unwrap_or(Cause::HardFault(0))) }
    }

    fn reset(&self, cause: Cause) -> ! {
        save_cause(cause);
        arch::reset()
    }

    fn stack_peak(&self) -> usize {
        let mut words = (stack().start + STACK_GUARD..stack().end).step_by(4);
        // SAFETY: the address is within the stack.
        words.find(|at| unsafe { (*at as *const u32).read_volatile() } != PAINT).map_or(0, |at| stack().end - at)
    }
}
