//! The work queue and its timers.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use super::index::Uid;

/// The kind of work on an object.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Role {
    /// Runs the controller of the object's kind.
    Reconcile,
    /// Runs the garbage collector.
    Collect,
}

pub(super) type Item = (Role, Uid);

/// A first-in, first-out queue that holds each item at most once.
#[derive(Debug, Default)]
pub(super) struct Queue {
    order: VecDeque<Item>,
    members: BTreeSet<Item>,
}

impl Queue {
    pub(super) fn push(&mut self, role: Role, uid: &Uid) {
        if self.members.insert((role, uid.clone())) {
            self.order.push_back((role, uid.clone()));
        }
    }

    pub(super) fn pop(&mut self) -> Option<Item> {
        let Some(item) = self.order.pop_front() else {
            self.order.shrink_to_fit();
            return None;
        };
        self.members.remove(&item);
        Some(item)
    }
}

/// At most one deadline per item, on one clock.
#[derive(Debug, Default)]
pub(super) struct Timers {
    by_time: BTreeSet<(Duration, Item)>,
    by_item: BTreeMap<Item, Duration>,
}

impl Timers {
    /// Sets or clears the deadline of an item.
    pub(super) fn set(&mut self, item: &Item, due: Option<Duration>) {
        if let Some(before) = self.by_item.remove(item) {
            self.by_time.remove(&(before, item.clone()));
        }
        if let Some(due) = due {
            self.by_item.insert(item.clone(), due);
            self.by_time.insert((due, item.clone()));
        }
    }

    pub(super) fn first(&self) -> Option<Duration> {
        self.by_time.first().map(|(due, _)| *due)
    }

    /// Removes and returns an item whose deadline is not after `now`.
    pub(super) fn pop_due(&mut self, now: Duration) -> Option<Item> {
        self.first().filter(|due| *due <= now)?;
        let (_, item) = self.by_time.pop_first()?;
        self.by_item.remove(&item);
        Some(item)
    }
}
