//! What a workstation and a microcontroller agree on.
//!
//! A [`Board`] says what a kind of board has. A [`bundle`] is what is put into its flash: a [`manifest`] and code, which may import the
//! functions of [`call`]. [`admission`] says which of its pods run, and where in memory. A [`message`] goes over the serial line in a
//! [`frame`]. `docs/microcontrollers.md` has the formats.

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

pub use board::{BOARDS, Board, MPS2_AN500, NETDUINOPLUS2, SECTOR, Slot, VIRT_RISCV32};
pub use list::{List, Ring};
