//! The integration tests of `husk-core`.

mod capacity;
mod cpu;
mod fleet;
mod node;
mod property;
mod record;
mod scale;
mod status;
mod tables;
mod world;

use husk_test_support::counting::Counting;

#[global_allocator]
static ALLOCATOR: Counting = Counting;
