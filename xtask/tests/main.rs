//! The integration tests of `xtask`.

mod layers;
mod mirror;
mod profiles;
mod reasons;
mod unsafe_code;
