//! Integration tests for the store's public API.

mod cuts;
mod damage;
mod day;
mod deferred;
mod encryption;
mod failures;
mod files;
mod format;
mod groups;
mod journal;
mod large;
mod objects;
mod power_loss;
mod records;
mod simulator;
mod size;
mod support;
mod threads;
mod unreadable;

use husk_test_support::counting::Counting;

#[global_allocator]
static ALLOCATOR: Counting = Counting;
