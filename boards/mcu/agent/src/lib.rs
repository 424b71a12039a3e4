//! The node agent for microcontrollers: `husk-core` and wasmtime's interpreter in a single loop, without an operating
//! system.
//!
//! A board passes its [`Hardware`] to [`run!`]. The main loop in `agent` then serves the serial line (`requests`),
//! executes the core's actions (`actions`), writes pod records (`state`), runs one guest for a slice (`scheduler`), and
//! sleeps if no guest is runnable.
//!
//! Guests are isolated like processes under a kernel. Each `instance` has its own memory region that holds all its
//! allocations, and its imports only pass a call to the loop (`calls`). A failure while it runs therefore cannot
//! corrupt the agent's state, and discarding the region is all the cleanup it needs.

#![no_std]

extern crate alloc;

mod agent;
mod engine;
mod hardware;
mod heap;
mod memory;

pub use agent::Tables;
pub use hardware::{
    Bus, Chip, Clock, Console, Flash, FlashError, Hardware, Loader, Mode, NoEntropy, NodeHardware, Overrun, Peripheral,
    Port, Processor, Uplink, Watchdog,
};
pub use husk_mcu_wire as wire;

/// Runs the agent for a [`Board`](wire::Board) on the given [`Hardware`] and never returns. All its memory is static,
/// so the link fails if the board has too little.
#[macro_export]
macro_rules! run {
    ($board:expr, $hardware:expr) => {
        $crate::run!($board, $hardware, $crate::NodeHardware::default())
    };
    ($board:expr, $hardware:expr, $node:expr) => {{
        let mut hardware = $hardware;
        let mut devices = ::core::cell::RefCell::new(::core::mem::take(&mut hardware.devices));
        $crate::run!($board, hardware, $node, &mut devices)
    }};
    // A `Chip` takes the place of `Hardware::devices`.
    ($board:expr, $hardware:expr, $node:expr, $chip:expr) => {{
        const B: &$crate::wire::Board = &$board;
        #[repr(align(128))]
        struct Pool([u8; B.pool]);
        static mut POOL: Pool = Pool([0; _]);
        static mut HEAP: [u8; B.heap] = [0; _];
        static mut TABLES: $crate::Tables<
            { B.pods },
            { B.containers },
            { B.processes() },
            { B.record + B.event_ring },
        > = $crate::Tables::EMPTY;
        let (tables, heap, pool, hardware) = (&raw mut TABLES, &raw mut HEAP, &raw mut POOL, $hardware);
        let node = $node;
        let chip = $chip;
        // SAFETY: no other code can name these statics, and this call never returns.
        unsafe { (*tables).run(B, hardware, node, chip, &mut *heap, &mut (*pool).0) }
    }};
}
