//! End-to-end tests of the image `modbus`, against pymodbus and mosquitto. Each runs in its own network namespace.

mod cloud;
mod commissioning;
mod devices;
mod polling;
pub(crate) mod site;
mod writes;
