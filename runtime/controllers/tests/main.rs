//! The integration tests of `husk-controllers`.

mod controllers_sim;
mod stored_hashes;
mod volumes;
mod workload_plans;
