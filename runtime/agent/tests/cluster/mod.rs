//! Tests of an agent that is a node of a real control plane.

mod device;
mod evictions;
mod images;
mod node;
mod offline;
mod pods;
mod resources;
mod services;
