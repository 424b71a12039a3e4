//! The executions of a container's modules: start, exec, attach, exit and backtrace, and the `wasi:http` server.

pub(crate) mod attach;
mod backtrace;
mod call_hook;
mod compiling;
pub(crate) mod config;
pub(crate) mod consumption;
pub(crate) mod container;
mod context;
pub(crate) mod debugging;
pub(crate) mod engine_state;
pub(crate) mod exec;
pub(crate) mod files;
pub(crate) mod hang;
pub(crate) mod network;
pub(crate) mod observation;
pub(crate) mod options;
mod outcome;
mod portable;
pub(crate) mod program;
pub(crate) mod programs;
mod root;
pub(crate) mod scratch;
#[cfg_attr(not(feature = "network"), path = "instance/server/absent.rs")]
pub(crate) mod server;
pub(crate) mod sizing;
pub(crate) mod start_error;
mod termination_message;
pub(crate) mod toolbox;
