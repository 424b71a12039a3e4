//! The integration tests of `husk-cluster`.

mod client;
mod join;
mod outages;
mod streams;
