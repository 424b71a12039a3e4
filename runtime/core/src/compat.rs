//! Deprecated items that programs written against a release still use.

use crate::cpu::{Member, RunQueue};
use crate::eviction::Amount;
use crate::runtime::{Instance, RuntimeStatus};
use crate::{Instant, Node, PodRecord};
use core::time::Duration;

#[doc(hidden)]
#[deprecated(note = "renamed to `GoDuration`")]
pub use crate::backoff::GoDuration as Spoken;

#[doc(hidden)]
#[deprecated(note = "renamed to `EvictionManager`")]
pub type Judge = crate::eviction::EvictionManager;

#[doc(hidden)]
#[deprecated(note = "renamed to `Observation`")]
pub type Left = crate::eviction::Observation;

#[doc(hidden)]
#[deprecated(note = "renamed to `Observations`")]
pub type Look = crate::eviction::Observations;

#[doc(hidden)]
#[deprecated(note = "renamed to `MAX_BYTES`")]
pub const MOST_BYTES: usize = crate::expansion::MAX_BYTES;

#[doc(hidden)]
#[deprecated(note = "renamed to `ByteBudget`")]
pub type Room = crate::expansion::ByteBudget;

#[doc(hidden)]
#[deprecated(note = "renamed to `NodeInfo`")]
pub type Site<'a> = crate::placement::NodeInfo<'a>;

#[doc(hidden)]
#[deprecated(note = "renamed to `CowStr`")]
pub use crate::status::CowStr as Word;

#[doc(hidden)]
#[deprecated(note = "renamed to `MAX_FILE_BYTES`")]
pub const MOST_OF_FILE: usize = crate::termination_message::MAX_FILE_BYTES;

#[doc(hidden)]
#[deprecated(note = "renamed to `MAX_LOG_BYTES`")]
pub const MOST_OF_LOG: usize = crate::termination_message::MAX_LOG_BYTES;

#[doc(hidden)]
#[deprecated(note = "renamed to `MAX_LOG_LINES`")]
pub const MOST_LINES_OF_LOG: usize = crate::termination_message::MAX_LOG_LINES;

#[doc(hidden)]
#[deprecated(note = "renamed to `MAX_POD_BYTES`")]
pub const MOST_OF_POD: usize = crate::termination_message::MAX_POD_BYTES;

impl RuntimeStatus {
    #[doc(hidden)]
    #[deprecated(note = "renamed to `instances_of`")]
    pub fn of<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a Instance> {
        self.instances_of(name)
    }
}

impl PodRecord {
    #[doc(hidden)]
    #[deprecated(note = "renamed to `is_deleting`")]
    pub const fn is_leaving(&self) -> bool {
        self.is_deleting()
    }
}

impl Node {
    #[doc(hidden)]
    #[deprecated(note = "renamed to `has_terminating_pods`")]
    pub fn somebody_leaves(&self) -> bool {
        self.has_terminating_pods()
    }
}

impl Amount {
    #[doc(hidden)]
    #[deprecated(note = "renamed to `resolve`")]
    pub fn of(self, capacity: u64) -> u64 {
        self.resolve(capacity)
    }
}

impl<T> RunQueue<T> {
    #[doc(hidden)]
    #[deprecated(note = "renamed to `may_continue`")]
    pub fn may_go_on(&mut self, now: Instant, member: Member, so_far: Duration) -> bool {
        self.may_continue(now, member, so_far)
    }
}
