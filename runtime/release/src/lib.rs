//! Decides whether a release works, and whether the previous one should run in its place.
//!
//! [`judge`] turns the state of a pod into [findings](Finding) about its duties. A [`Trial`] follows the findings about
//! all objects of the release that runs, and chooses a [`Side`]. Neither does any I/O, and the caller passes in the time.

#![no_std]
#![forbid(unsafe_code)]

extern crate alloc;

mod duty;
mod judge;
mod record;
mod report;
mod trial;
mod watch;

pub use duty::{Duty, Exits, Finding, State, Task};
pub use judge::{Container, Pod, Run, STEP_TIME, Stage, judge};
pub use record::{Cause, Record, Side, Verdict};
pub use report::{COUNTS_LINE, DUTIES_LINE, DutyReport, WorkReport};
pub use trial::{Terms, Trial};
