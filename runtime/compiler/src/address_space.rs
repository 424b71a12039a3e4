//! The amount of address space that is reserved for each linear memory.
//!
//! wasmtime reserves 4 GiB by default, which lets compiled code omit bounds checks. The 256 GiB of a process under
//! RISC-V's Sv39 hold only about 60 such memories, so those nodes use small reservations. Compiled code loads only into
//! an engine with the reservation that it was compiled for.

use std::sync::LazyLock;

use rustix::process::{Resource, getrlimit};

use crate::target::Target;

/// The small reservation, in bytes. A memory that outgrows it is copied. Changing it invalidates code in bundles.
pub const SMALL_RESERVATION: u64 = 128 << 20;
/// Minimum address space for wasmtime's default. It holds about 500 memories.
const MIN_FOR_DEFAULT: u64 = 2 << 40;

/// Returns the approximate size of this process's address space in bytes.
pub fn size() -> u64 {
    // Linux puts stacks near the top of the address space.
    let on_stack = 0_u8;
    let top = (&raw const on_stack).addr() as u64;
    getrlimit(Resource::As).current.map_or(top, |limit| limit.min(top))
}

/// Returns the reservation for this node, or `None` for wasmtime's default.
pub fn reservation_here() -> Option<u64> {
    static RESERVATION: LazyLock<Option<u64>> = LazyLock::new(|| reservation(Target::here(), size()));
    *RESERVATION
}

/// Returns the reservation for a target with `size` bytes of address space, or `None` for wasmtime's default.
pub fn reservation(target: Target, size: u64) -> Option<u64> {
    let is_small = match target {
        // One bundle must run on all of these CPUs, and common ones have Sv39.
        Target::Riscv64 => true,
        // The default is already small.
        Target::Pulley32 => false,
        Target::X86_64 | Target::Aarch64 | Target::Pulley64 => size < MIN_FOR_DEFAULT,
    };
    is_small.then_some(SMALL_RESERVATION)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn small_address_spaces_get_small_reservations() {
        let small = Some(SMALL_RESERVATION);
        for (target, bits, expected) in [
            (Target::Riscv64, 38, small),
            (Target::Riscv64, 47, small),
            (Target::Aarch64, 39, small),
            (Target::Aarch64, 48, None),
            (Target::X86_64, 47, None),
            (Target::Pulley32, 32, None),
        ] {
            assert_eq!(reservation(target, 1 << bits), expected, "{target} with {bits} bits");
        }
    }
}
