//! The part of the support for microcontrollers that needs no compiler, and therefore runs on a gateway.
//!
//! A `BoardNode` keeps the pods of a board equal to those in an API of its own, and performs the network calls of their
//! guests. The other modules are shared with the tools in `husk-mcu-host`.

#![forbid(unsafe_code)]
#![doc(hidden)]

pub mod code;
pub mod encode;
pub mod fields;
pub mod logs;
pub mod messages;
pub mod model;
pub mod parts;
pub mod recovery;

#[cfg(target_os = "linux")]
mod gateway;

#[cfg(target_os = "linux")]
pub use gateway::{BoardNode, Connection, Firmware, Handle, Listener, Settings, board_backend};
