//! Tests of WASI 0.3 and of the component model's asynchronous calls.
#![cfg(feature = "wasi-p3")]

mod commands;
mod files;
mod hostile;
mod network;
mod support;
