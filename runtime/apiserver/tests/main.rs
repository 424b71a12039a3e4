//! The integration tests of `husk-apiserver`.

mod differential;
mod it;
mod manifest_reader;
