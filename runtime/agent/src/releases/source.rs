//! The releases of one bundle or one file: the current one, its predecessor, and one that waits to start.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use husk_images::{Order, Request};
use husk_release::{Cause, Record, Side, Trial};
use serde::{Deserialize, Serialize};

use super::check::Check;
use super::credentials;
use super::edition::Edition;
use super::item::{Item, TrialAnnotation};
use crate::sources::contents::Contents;

/// Maximum number of completed Jobs that are remembered after their removal.
const MAX_RETIRED: usize = 256;

/// The identity of an import, with the operator's latest command about it. All fields are empty for a file.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Import {
    pub(super) digest: String,
    pub(super) time: u64,
    pub(super) request: Request,
}

/// A release that has arrived, and does not run yet.
pub(super) struct Pending {
    pub(super) edition: Edition,
    pub(super) import: Import,
    pub(super) check: Check,
}

/// The Jobs and pods that have run to completion, by the digests of their definitions.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Jobs {
    /// Those that the running release has.
    completed: BTreeSet<String>,
    /// Those that have been removed since, the oldest first. They would run again if they returned.
    retired: Vec<String>,
}

/// The end of each container's log when its release was left, by the name of its workload's record and its own.
pub(super) type Logs = BTreeMap<String, BTreeMap<String, String>>;

#[derive(Default)]
pub(super) struct Source {
    pub(super) current: Edition,
    /// The import that has brought `current`.
    pub(super) import: Import,
    pub(super) previous: Option<Edition>,
    pub(super) trial: Trial,
    pub(super) jobs: Jobs,
    pub(super) logs: Logs,
    /// The state of the trial that the store has, unless anything else has changed since.
    pub(super) saved: Option<Record>,
    pub(super) pending: Option<Pending>,
    /// The version of the file that was taken in last.
    pub(super) seen: Option<(Arc<Contents>, Import)>,
    /// The items that are in effect, with their stamps.
    pub(super) chosen: Vec<Arc<Item>>,
    /// The workloads that run another template than the release has.
    pub(super) deviations: Vec<Cause>,
}

impl Source {
    /// Creates the source of a release that replaces nothing.
    pub(super) fn first(edition: Edition, import: Import) -> Self {
        let mut source = Self { current: edition, import, ..Self::default() };
        source.trial.begin(source.current.differences(&Edition::default(), &[]), Duration::ZERO);
        source.trial.forget_previous();
        source
    }

    pub(super) fn side(&self) -> Side {
        self.trial.record().side()
    }

    /// Returns the release that must run.
    pub(super) fn running(&self) -> &Edition {
        self.previous.as_ref().filter(|_| self.side() == Side::Previous).unwrap_or(&self.current)
    }

    /// Returns the release that was shipped last.
    pub(super) fn latest(&self) -> &Edition {
        self.pending.as_ref().map_or(&self.current, |pending| &pending.edition)
    }

    /// Returns the releases that the store keeps.
    pub(super) fn kept(&self) -> impl Iterator<Item = &Edition> {
        std::iter::once(&self.current).chain(&self.previous)
    }

    /// Takes in the present version of the file. `users` are the running items of other sources.
    pub(super) fn take_in(&mut self, mut edition: Edition, import: Import, users: &[Arc<Item>]) {
        let is_same_bundle = !import.digest.is_empty() && import.digest == self.import.digest;
        if !is_same_bundle && !edition.has_same_items(&self.current) {
            let check = self.pending.take().filter(|it| it.edition.has_same_items(&edition)).map(|it| it.check);
            self.pending = Some(Pending { edition, import, check: check.unwrap_or_default() });
            return;
        }

        // Another bundle may have taken over some of the objects.
        if let Some(previous) = &mut self.previous {
            let (before, after) = (self.current.by_subject(), edition.by_subject());
            previous.items.retain(|it| after.contains_key(&*it.subject) || !before.contains_key(&*it.subject));
        }
        if !edition.has_same_items(&self.current) || edition.label != self.current.label {
            self.saved = None;
        }

        edition.has_own_trials = self.current.has_own_trials;
        self.current = edition;
        self.pending = None;
        if import != self.import {
            self.obey(import, users);
        }
    }

    /// Carries out a command about the current release. Importing it again asks for another trial.
    fn obey(&mut self, import: Import, users: &[Arc<Item>]) {
        match import.request.order {
            Order::Run => self.trial.repeat(),
            Order::Stage => {}
            Order::RollBack => {
                self.trial.roll_back();
                self.keep_credentials(users);
            }
        }
        self.import = import;
        self.saved = None;
    }

    /// Makes the definitions that have run in another source part of the releases to which the node may return.
    pub(super) fn inherit(&mut self, items: &[Arc<Item>]) {
        for edition in std::iter::once(&mut self.current).chain(&mut self.previous) {
            let is_new = |item: &&Arc<Item>| edition.items.iter().all(|own| own.key != item.key);
            let new = Vec::from_iter(items.iter().filter(is_new).cloned());
            edition.items.extend(new);
        }
        self.saved = None;
    }

    /// Starts the trial of the pending release.
    pub(super) fn switch(&mut self, users: &[Arc<Item>], now: Duration) {
        let Some(Pending { edition, import, .. }) = self.pending.take() else { return };
        let has_converted = edition.data_format() > self.running().data_format();
        let left = std::mem::replace(&mut self.current, edition);
        let previous = if self.trial.record().fallback() == Side::Current { Some(left) } else { self.previous.take() };

        let previous = previous.filter(|previous| {
            !previous.items.is_empty()
                && !previous.has_same_items(&self.current)
                && !self.current.has_annotation(TrialAnnotation::Off)
                && !has_converted
                && previous.data_format() >= self.current.data_format()
        });
        self.trial.begin(self.current.differences(previous.as_ref().unwrap_or(&Edition::default()), users), now);
        if previous.is_none() {
            self.trial.forget_previous();
        }

        // Putting a Job back into a file is the way to run it again.
        if import.digest.is_empty() {
            self.jobs.retired.clear();
        }
        self.previous = previous;
        self.import = import;
        self.logs.clear();
        self.deviations.clear();
        self.saved = None;
    }

    /// Gives the previous release the values of Secrets with which the current one has worked.
    pub(super) fn keep_credentials(&mut self, users: &[Arc<Item>]) {
        if let Some(previous) = &mut self.previous {
            credentials::keep(previous, &self.current, users, self.trial.record());
            self.saved = None;
        }
    }

    pub(super) fn note_completed(&mut self, ids: Vec<String>) {
        for id in ids {
            if self.jobs.completed.insert(id) {
                self.saved = None;
            }
        }
    }

    /// Returns the items of the running release, except for the Jobs that have already run.
    pub(super) fn wanted(&mut self) -> Vec<Arc<Item>> {
        let mut items = self.running().items.clone();
        let Jobs { completed, retired } = &mut self.jobs;

        let count = completed.len();
        retired.extend(completed.extract_if(.., |id| items.iter().all(|item| item.id != *id)));
        retired.drain(..retired.len().saturating_sub(MAX_RETIRED));
        if completed.len() < count {
            self.saved = None;
        }

        items.retain(|item| item.template.is_none() || !retired.contains(&item.id));
        items
    }
}
