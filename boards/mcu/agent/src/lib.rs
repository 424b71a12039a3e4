//! The node agent for microcontrollers: `husk-core` with wasmtime's interpreter, in one loop and without an operating system.
//!
//! A board gives it its [`Hardware`] and says [`run!`]. From then on the loop in `agent` answers the serial line (`requests`), carries out
//! what the core says (`orders`), writes records (`state`), gives one guest a slice (`turns`), and sleeps if there is none.
//!
//! Guests are kept as a kernel keeps processes. An `instance` has a room of its own, in which is all that is allocated for it, and its
//! imports do nothing but hand a call to the loop (`calls`). So whatever goes wrong while it runs has touched nothing of the agent's, and
//! giving up the room is the end of it.

#![no_std]

extern crate alloc;

mod agent;
mod calls;
mod devices;
mod engine;
mod hardware;
mod heap;
mod instance;
mod memory;
mod orders;
mod pods;
mod requests;
mod slots;
mod state;
mod turns;

#[doc(hidden)]
pub use agent::Tables;
pub use devices::{Bus, Device};
pub use hardware::{Clock, Console, Flash, FlashError, Hardware, Processor, Watchdog};
pub use husk_mcu_wire as wire;

/// Is the agent of a [`Board`](wire::Board) with this [`Hardware`], for ever. All memory that it will use is static, so that the linker
/// says whether the board has it.
#[macro_export]
macro_rules! run {
    ($board:expr, $hardware:expr) => {{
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
        // SAFETY: nobody else can name them, and this never returns.
        unsafe { (*tables).run(B, hardware, &mut *heap, &mut (*pool).0) }
    }};
}
