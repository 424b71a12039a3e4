//! Tolerant reading of the files that people save with editors and shells, or paste from terminals and web pages.
//!
//! `husk-util` re-exports it. It is separate so that `husk-api` and xtask build without Tokio.

#![forbid(unsafe_code)]

pub mod pem;
mod rtf;
pub mod text;
