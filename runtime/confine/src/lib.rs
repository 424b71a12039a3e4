//! The boundary behind the Wasm sandbox: each of Husk's processes gives up what it does not need. This crate has no
//! public API.
//!
//! Most restrictions apply only to the calling thread and its descendants, so a process confines itself before it
//! starts a thread.

#![cfg(target_os = "linux")]

mod capabilities;
mod files;
mod mounts;
mod profiles;
mod seccomp;
mod system_calls;

pub use capabilities::Capability;
pub use profiles::{Omission, Writable, confine_agent, confine_compiler, confine_puller, is_board, is_confined};

/// Converts the result of a system call.
fn check(result: impl Into<i64>) -> std::io::Result<()> {
    if result.into() < 0 { Err(std::io::Error::last_os_error()) } else { Ok(()) }
}
