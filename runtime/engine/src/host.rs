//! Everything that a guest can call. [`linker`] lists all of it.
//!
//! Each part owns its state, and declares in a trait which other state its calls need. Only [`guest`], which implements
//! those traits, and [`linker`] name the whole state of an instance.

mod abi;
pub(crate) mod buffers;
mod clocks;
mod config_store;
pub(crate) mod dialer;
pub(crate) mod fs;
pub(crate) mod guest;
#[cfg_attr(not(feature = "network"), path = "host/http/absent.rs")]
pub(crate) mod http;
pub(crate) mod lifecycle;
pub(crate) mod linker;
mod logging;
pub(crate) mod mailbox;
pub mod net;
#[cfg(feature = "wasi-p3-runtime")]
pub(crate) mod p3;
pub(crate) mod peripherals;
mod preview1;
mod random;
pub(crate) mod signal;
mod sockets;
pub(crate) mod stdio;
pub(crate) mod wall_clock;
pub(crate) mod wasi;
