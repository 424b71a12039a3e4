//! Bodies of the fuzz targets. Each file in `fuzz_targets/` is one line that calls a function of this crate.
//!
//! A target panics if an invariant is violated. libFuzzer itself detects other panics, infinite loops (`-timeout`) and
//! unbounded memory use (`-rss_limit_mb`, `-malloc_limit_mb`).

#![forbid(unsafe_code)]

mod answer;
mod frames;
mod life;
mod manifest;
mod mutate;
mod node;
mod node_frames;
mod quantity;
mod record;
mod scenario;
mod shape;
mod spdy;
mod words;

pub use frames::frames;
pub use life::Life;
pub use manifest::manifest;
pub use mutate::{crossed, mutated};
pub use node::operations;
pub use node_frames::node_frames;
pub use quantity::quantity;
pub use record::record;
pub use scenario::scenario;
pub use spdy::spdy;
pub use words::words;
