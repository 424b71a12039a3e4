//! The integration tests of `husk-images`.

mod bundles;
#[cfg(feature = "pull")]
mod interop;
