//! End-to-end tests of the image `mqtt-bridge`, under the real agent and against mosquitto. Each test runs in its own
//! network namespace.

mod faults;
mod gateway;
mod protocol;
