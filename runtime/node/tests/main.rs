//! The integration tests of `husk-node`.

mod cost;
mod devices;
mod findings;
mod images;
mod local_node;
mod probes;
mod volumes;
