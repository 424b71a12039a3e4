//! The history of a pod: its phases, conditions and events, and the states, probe results and exits of its containers.
//!
//! * [`Recorder`] observes the core's inputs, actions and statuses for one pod. `husk simulate` and `husk agent` share
//!   it, so that simulated and real timelines can be compared. The agent limits its size with [`Recorder::bounded`].
//! * [`Timeline`] is the recorded history, in a form suitable for rendering.
//! * [`SavedTimeline`] is its form on disk, from which a recorder resumes after a restart of the agent.
//! * [`Document`] is its JSON form, and [`Row`] is one change in it.

#![forbid(unsafe_code)]

mod change;
mod document;
mod log;
mod moment;
mod recorder;
mod restored;
mod rows;
mod runs;
mod stretches;
mod timeline;
mod words;

pub use change::{Interruption, LaneState, Role};
pub use document::{ContainerDocument, Document, ExitDocument, ProbeDocument, Unreadable};
pub use recorder::{Recorder, SavedTimeline};
pub use rows::{Kind, Row, rows};
pub use timeline::{ConditionChange, Exit, Lane, Mark, Probed, Timeline};

/// The reason of the event with the memory and the fuel of an exited container. Only timelines have this event.
pub const USAGE: &str = "ResourceUsage";
