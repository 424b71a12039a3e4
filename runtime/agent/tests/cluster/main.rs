//! Tests of an agent that is a node of a real control plane.
#![cfg(feature = "cluster")]

mod device;
mod node;
mod offline;
mod pods;
