//! The integration tests of `husk-api`.

mod bounds;
mod capacity;
mod check;
mod core_view;
mod decode;
mod edge_cases;
mod field_table;
mod files;
mod network;
mod pod_row;
mod random_pods;
mod rollouts;
mod rows;
mod rules;
mod schedule;
mod seeds;
