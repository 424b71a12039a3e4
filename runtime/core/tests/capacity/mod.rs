//! Tests of node-level decisions: admission, eviction and resource allocation.

mod admission;
mod bound;
mod disruption;
mod eviction;
mod eviction_sequence;
mod placement;
mod property;
mod readmission;
mod resize;
mod support;
mod volume_failure;
