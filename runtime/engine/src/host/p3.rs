//! WASI 0.3 and the component model's asynchronous calls.
//!
//! Support for concurrent calls slows every host call and changes the format of compiled code, so components that need
//! it run on a second wasmtime engine. The file system and the sockets of WASI 0.3 are adapters over this crate's 0.2
//! implementation (`fs::p3` and `sockets::p3`), so that one set of checks serves both versions.

mod instance;
pub(crate) mod streams;

pub(crate) use self::instance::{Held, P3View, State, limit_store, on_call};
