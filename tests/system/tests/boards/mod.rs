//! Board tests: an emulated machine is powered on and observed through its serial console and its API.
//!
//! `cargo xtask boards test BOARD` builds the images and passes their location to these tests, which cannot run without
//! them.

mod adapters;
mod api;
mod board;
mod boot;
mod budget;
mod can;
mod card;
mod cluster;
mod compiler;
mod demo_site;
mod demo_site_soak;
mod devices;
mod diagnose;
mod engine_update;
mod faults;
mod guests;
mod kind;
mod kit;
mod lan;
mod microcontrollers;
mod monitor;
mod native;
mod network;
mod outage;
mod power_loss;
mod remote;
mod site;
mod storage;
mod time;
mod traffic;
mod uefi;
mod unattended;
mod update;
mod update_cuts;
mod update_fallback;
mod update_faults;
mod update_remote;
mod update_server;
mod uplink;
mod wasi;
mod wifi;
mod workstation;
mod write_log;
