//! The integration tests of `toolbox`.

mod applets;
mod commands;
mod common;
mod differential;
mod language;
mod network;
mod time_zones;
