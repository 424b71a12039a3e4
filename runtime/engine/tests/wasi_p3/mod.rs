//! Tests of WASI 0.3 and of the component model's asynchronous calls.

mod commands;
mod files;
mod hostile;
mod network;
mod support;
