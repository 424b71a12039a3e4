//! An MQTT publisher for the event loop of a guest. Nothing in it blocks.
//!
//! [`Client`] is a state machine that receives the time as an argument and reaches its broker through a
//! [`link::Link`]. [`settings`] reads its configuration from environment variables.

#![forbid(unsafe_code)]

mod client;
pub mod link;
pub mod settings;

pub use client::{Buffer, Client, Options, Timing};
