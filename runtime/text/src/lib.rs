//! Tolerant reading of the files that people save with editors and shells, or paste from terminals and web pages. This
//! crate has no public API.
//!
//! `husk-util` re-exports it. It is separate so that `husk-api` and xtask build without Tokio.

#![forbid(unsafe_code)]

#[doc(hidden)]
pub mod pem;
mod rtf;
#[doc(hidden)]
pub mod text;
