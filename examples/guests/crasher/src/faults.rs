//! The faults. Each one defeats a check of the language or the optimiser so that the module traps.

use std::hint::black_box;
use std::num::NonZeroU32;

pub(crate) fn unreachable() -> ! {
    #[cfg(target_family = "wasm")]
    core::arch::wasm32::unreachable();
    #[cfg(not(target_family = "wasm"))]
    std::process::abort();
}

pub(crate) fn div_by_zero() {
    let zero = black_box(0);
    // SAFETY: deliberately unsound. The compiler assumes a non-zero divisor and omits its own check, so the division
    // instruction itself traps.
    let zero = unsafe { NonZeroU32::new_unchecked(zero) };
    black_box(black_box(1u32) / black_box(zero));
}

pub(crate) fn out_of_bounds() {
    let nowhere = black_box(usize::MAX - 7) as *const u8;
    // SAFETY: deliberately unsound. The address is beyond any linear memory, so the load traps before it reads.
    black_box(unsafe { nowhere.read_volatile() });
}

/// Recurses until the stack overflows. Each call uses the result of the next, so none can be optimised away.
#[allow(unconditional_recursion, reason = "the function exists to overflow the stack")]
#[inline(never)]
pub(crate) fn stack_overflow(depth: u64) -> u64 {
    let frame = black_box([depth; 32]);
    stack_overflow(black_box(depth + 1)).wrapping_add(frame[(depth % 32) as usize])
}

pub(crate) fn out_of_memory() {
    const STEP: usize = 1 << 20;
    let mut allocations = Vec::new();
    loop {
        let mut step: Vec<u8> = Vec::new();
        if step.try_reserve_exact(STEP).is_err() {
            // The node kills a container that exceeds its memory limit. Without a limit, the module reaches its own
            // maximum.
            eprintln!("no more memory after {} MiB", allocations.len());
            std::process::abort();
        }
        // Write to the memory so that it is committed.
        step.resize(STEP, 1);
        allocations.push(black_box(step));
    }
}

pub(crate) fn endless_loop() -> ! {
    let mut rounds = 0u64;
    loop {
        rounds = black_box(rounds.wrapping_add(1));
    }
}
