//! The integration tests of `husk-controllers`.

mod controllers_sim;
mod volumes;
mod workload_plans;
