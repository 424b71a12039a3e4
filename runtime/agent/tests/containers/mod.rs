//! Integration tests for logs, exec, attach and debug, with a real node, real guests, the API server, and the real
//! `kubectl` if it is installed.

mod attach;
mod client;
mod debug;
mod exec;
mod fixture;
mod logs;
