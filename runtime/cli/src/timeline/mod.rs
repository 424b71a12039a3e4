//! Renders a pod's timeline, simulated or recorded, as a table or as an SVG diagram.

pub(crate) mod clock;
pub(crate) mod svg;
pub(crate) mod table;

use clap::ValueEnum;

/// Output format of a timeline.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Output {
    /// A human-readable table
    Table,
    /// A JSON document
    Json,
    /// No output
    None,
}
