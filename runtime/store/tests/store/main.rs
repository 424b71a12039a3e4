//! Integration tests for the store's public API.

mod cuts;
mod damage;
mod day;
mod failures;
mod files;
mod format;
mod power_loss;
mod objects;
mod records;
mod simulator;
mod size;
mod support;
mod threads;
