//! Black-box tests of Husk: comparisons with upstream Kubernetes' results, and tests of the binary.

pub mod tutorial;
pub mod vectors;
