//! What a fault or a panic leads to: the end of what was attempted, or else a reset whose cause is known afterwards.

use core::mem::MaybeUninit;
use core::ops::Range;
use core::panic::PanicInfo;
use core::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use husk_mcu::Processor;
use husk_mcu_wire::message::Cause;

use crate::arch;

/// Bytes at the end of the agent's stack that nobody may touch.
pub(crate) const STACK_GUARD: usize = 256;
/// What the stack is filled with, to see how much of it is used.
const PAINT: u32 = 0x5a5a_a5a5;
/// What a note begins with, and memory after a power cut doesn't.
const NOTED: [u8; 4] = *b"husk";

/// The stack pointer with which an attempt is left; 0 outside of one.
pub(crate) static WAY_OUT: AtomicUsize = AtomicUsize::new(0);

/// The last cause. A reset leaves it as it is.
#[unsafe(link_section = ".uninit.NOTE")]
static mut NOTE: MaybeUninit<[u8; 12]> = MaybeUninit::uninit();

fn note(cause: Cause) {
    let mut bytes = [0; _];
    let _ = postcard::to_slice(&(NOTED, cause), &mut bytes);
    // SAFETY: there is one core, and who is interrupted for this doesn't go on.
    unsafe { (&raw mut NOTE).write_volatile(MaybeUninit::new(bytes)) }
}

/// Why the board was reset, if that was noted; once.
pub fn cause() -> Option<Cause> {
    // SAFETY: memory has some bits after a start, of which the compiler is kept from knowing.
    let bytes = unsafe { (*core::hint::black_box(&raw mut NOTE)).assume_init_mut() };
    let (mark, cause) = bytes.split_first_chunk_mut()?;
    (core::mem::take(mark) == NOTED).then(|| postcard::from_bytes(cause).ok())?
}

/// Notes a fault, and says the stack pointer with which the attempt is to be left; without one, resets.
pub(crate) fn fault(cause: Cause) -> usize {
    note(cause);
    match WAY_OUT.swap(0, Relaxed) {
        0 => arch::reset(),
        way_out => way_out,
    }
}

/// Firmware is compiled so that a panic is an illegal instruction where it happens, for all their messages would be 40 kB.
#[panic_handler]
fn panic(_: &PanicInfo<'_>) -> ! {
    // SAFETY: it is that of an attempt.
    unsafe { arch::give_up(fault(Cause::HardFault(0))) }
}

/// The addresses of the stack, with its guard.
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
        // SAFETY: it is well below what is in use.
        unsafe { (at as *mut u32).write_volatile(PAINT) }
    }
}

/// What [`arch::attempt`] calls.
pub(crate) extern "C" fn call(work: &mut &mut dyn FnMut()) {
    work();
}

/// The processor.
pub struct Core;

impl Processor for Core {
    unsafe fn attempt(&self, guard: Option<usize>, mut work: &mut dyn FnMut()) -> Result<(), Cause> {
        arch::guard(guard);
        // SAFETY: the caller's.
        let is_done = unsafe { arch::attempt(&mut work, WAY_OUT.as_ptr()) };
        WAY_OUT.store(0, Relaxed);
        arch::guard(None);
        if is_done { Ok(()) } else { Err(cause().unwrap_or(Cause::HardFault(0))) }
    }

    fn reset(&self, cause: Cause) -> ! {
        note(cause);
        arch::reset()
    }

    fn stack_peak(&self) -> usize {
        let mut words = (stack().start + STACK_GUARD..stack().end).step_by(4);
        // SAFETY: it is the stack.
        words.find(|at| unsafe { (*at as *const u32).read_volatile() } != PAINT).map_or(0, |at| stack().end - at)
    }
}
