//! The integration tests of `husk-node`.

mod cost;
mod devices;
mod images;
mod local_node;
mod probes;
mod volumes;
