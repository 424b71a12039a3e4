//! Black-box tests of Husk: comparisons with upstream Kubernetes' results, and tests of the binary.

#![forbid(unsafe_code)]

pub mod card;
pub mod http_cases;
pub mod neighbours;
pub mod tutorial;
pub mod vectors;
