//! The integration tests of `xtask`.

mod layers;
mod mirror;
mod profiles;
mod unsafe_code;
