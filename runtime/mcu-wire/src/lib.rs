//! Formats and protocol shared by the host tools and the microcontroller firmware.
//!
//! A [`Board`] defines the capacities of a board. A [`bundle`] is written to its flash, and consists of a [`manifest`]
//! and code that may import the functions in [`call`]. [`admission`] decides which pods run and where in memory. A
//! [`message`] travels over the serial line in a [`frame`]. `docs/dev/formats.md` documents the formats.

#![forbid(unsafe_code)]
#![no_std]

extern crate alloc;

pub mod admission;
mod board;
pub mod bundle;
pub mod call;
pub mod frame;
mod list;
pub mod manifest;
pub mod message;
/// The protocol between a board and its gateway. It is not covered by the promise for Rust APIs.
pub mod node;
pub mod pins;

pub use board::{BOARDS, Board, MPS2_AN500, MPS2_AN505, NETDUINOPLUS2, NRF52840, RP2350, SECTOR, Slot, VIRT_RISCV32};
pub use list::{List, Ring};
