//! The integration tests of `husk-apiserver`.

mod it;
mod manifest_reader;

use husk_test_support::counting::Counting;

#[global_allocator]
static ALLOCATOR: Counting = Counting;
