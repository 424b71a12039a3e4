//! Tests that run rewritten modules and components on wasmtime.

mod components;
mod differential;
mod embedding;
mod escapes;
mod programs;
mod rejection;
mod support;
