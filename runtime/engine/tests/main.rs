//! The integration tests of `husk-engine`.

mod file_system;
mod it;
mod toolbox_corpus;
#[cfg(feature = "wasi-p3")]
mod wasi_p3;
