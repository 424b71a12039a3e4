//! The releases of all bundles and files, and the choice of the definitions that are in effect.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use husk_api::bundle::{BUNDLE_PREFIX, CARD, name_of_file};
use husk_images::Order;
use husk_images::bundle::Release;

use super::data::{DataVersions, Definitions};
use super::edition::Edition;
use super::item::{Body, Item, TrialAnnotation};
use super::source::{Import, Source};
use crate::sources::contents::{Contents, Shipped};
use crate::trials::{Governed, OwnRecord};

pub(super) struct Sources {
    /// The sources by the name of their file.
    pub(super) all: BTreeMap<String, Source>,
    pub(super) data: DataVersions,
    pub(super) node_name: String,
    /// Whether a file without a record may have workloads that an earlier agent has reverted one by one.
    pub(super) may_have_own_trials: bool,
}

/// A version of a file that has not been taken in yet.
struct Arrival<'a> {
    file: &'a str,
    contents: &'a Arc<Contents>,
    edition: Edition,
    import: Import,
}

impl Sources {
    /// Returns the items that run, except those of one file.
    pub(super) fn running_beside(&self, file: &str) -> Vec<Arc<Item>> {
        let others = self.all.iter().filter(|(other, _)| *other != file);
        others.flat_map(|(_, source)| &source.running().items).cloned().collect()
    }

    /// Returns the items that were shipped last, except those of one file.
    pub(super) fn latest_beside(&self, file: &str) -> Vec<Arc<Item>> {
        let others = self.all.iter().filter(|(other, _)| *other != file);
        others.flat_map(|(_, source)| &source.latest().items).cloned().collect()
    }

    /// Takes in a scan. `installed` are the bundles in the index.
    pub(super) fn take_in(&mut self, shipped: &Shipped, installed: &[Release]) {
        let arrivals = Vec::from_iter(shipped.files.keys().filter_map(|file| self.arrival(file, shipped, installed)));
        let inherited = Vec::from_iter(arrivals.iter().map(|arrival| self.inheritance(arrival, &arrivals, shipped)));

        for (Arrival { file, contents, mut edition, import }, (label, items)) in arrivals.into_iter().zip(inherited) {
            let seen = Some((contents.clone(), import.clone()));
            if !self.all.contains_key(file) && items.is_empty() && import.request.order != Order::Stage {
                edition.has_own_trials = self.may_have_own_trials && edition.has_annotation(TrialAnnotation::On);
                self.all.insert(file.to_owned(), Source { seen, ..Source::first(edition, import) });
                continue;
            }

            let users = if import.request.order == Order::RollBack { self.running_beside(file) } else { Vec::new() };
            let first = || Source::first(Edition { label, ..Edition::default() }, Import::default());
            let source = self.all.entry(file.to_owned()).or_insert_with(first);

            if !items.is_empty() {
                source.inherit(&items);
            }
            source.take_in(edition, import, &users);
            source.seen = seen;
        }

        if shipped.is_settled {
            let is_listed =
                |file: &str| shipped.listed.contains(&if name_of_file(file).is_some() { BUNDLE_PREFIX } else { "" });
            self.all.retain(|file, _| shipped.files.contains_key(file) || !is_listed(file));
            self.may_have_own_trials &= shipped.listed.is_empty();
        }
    }

    fn arrival<'a>(&self, file: &'a str, shipped: &'a Shipped, installed: &[Release]) -> Option<Arrival<'a>> {
        let contents = shipped.files.get(file)?.contents.as_ref()?;
        let (import, label) = match name_of_file(file) {
            None => (Import::default(), None),
            Some(name) => {
                // An import replaces the index first, and then the file.
                let release = installed.iter().find(|release| release.name == name)?;
                let digest = Some(release.digest.to_string()).filter(|it| Some(it) == contents.bundle.as_ref())?;
                (Import { digest, time: release.imported, request: release.request }, Some(release.label()))
            }
        };

        let seen = self.all.get(file).and_then(|source| source.seen.as_ref());
        let is_known = seen.is_some_and(|(known, old)| Arc::ptr_eq(known, contents) && *old == import);
        (!is_known).then(|| Arrival { file, contents, edition: Edition::new(contents, label, &self.node_name), import })
    }

    /// Returns the running definitions that a release takes over from the card or from another file, with their origin.
    fn inheritance(&self, arrival: &Arrival<'_>, all: &[Arrival<'_>], shipped: &Shipped) -> (String, Vec<Arc<Item>>) {
        let wanted = arrival.edition.by_subject();
        let mut origin = String::new();
        let mut items = Vec::new();

        for (file, donor) in self.all.iter().filter(|(file, _)| *file != arrival.file) {
            let is_card = name_of_file(file) == Some(CARD) && name_of_file(arrival.file).is_some();
            let is_missing = shipped.files.get(file).is_none_or(|it| it.is_missing);
            let next = all.iter().find(|it| it.file == file).map(|it| &it.edition);
            if !is_card && !is_missing && next.is_none() {
                continue;
            }

            let kept = next.filter(|_| !is_card && !is_missing).map(Edition::by_subject).unwrap_or_default();
            let is_taken =
                |item: &&Arc<Item>| wanted.contains_key(&*item.subject) && !kept.contains_key(&*item.subject);
            for item in donor.running().items.iter().filter(is_taken) {
                name_of_file(file).unwrap_or(file).clone_into(&mut origin);
                items.push(Arc::new(item.in_file(arrival.file)));
            }
        }
        (origin, items)
    }

    /// Starts the trial of a file's pending release.
    pub(super) fn switch(&mut self, file: &str, now: Duration) {
        let users = self.running_beside(file);
        let Some((file, mut source)) = self.all.remove_entry(file) else { return };

        source.switch(&users, now);
        self.all.values().for_each(|other| source.trial.cover(&other.trial, now));
        self.all.insert(file, source);
    }

    /// Chooses the definitions that must be in effect, by file.
    pub(super) fn choose(&mut self) -> BTreeMap<String, Arc<Contents>> {
        let wanted = Vec::from_iter(self.all.values_mut().map(Source::wanted));
        let definitions = Definitions::new(wanted.iter().flatten());
        let mut files = BTreeMap::new();

        for ((file, source), items) in self.all.iter_mut().zip(&wanted) {
            let stamp = |item: &Arc<Item>| match self.data.stamp(item, &definitions) {
                Some(stamp) => Arc::new(item.with_stamp(&stamp)),
                None => item.clone(),
            };
            source.chosen = items.iter().map(stamp).collect();

            let mut contents = Contents::default();
            for item in &source.chosen {
                match &item.body {
                    Body::Pod(pod) => contents.pods.push(pod.clone()),
                    Body::Object(object) => contents.objects.push(object.clone()),
                }
            }
            files.insert(file.clone(), Arc::new(contents));
        }

        self.data.retain(self.all.values().flat_map(Source::kept).flat_map(|edition| &edition.items));
        files
    }

    /// Returns the objects that are in effect.
    pub(super) fn subjects(&self) -> BTreeSet<String> {
        self.all.values().flat_map(|source| &source.chosen).map(|item| item.subject.clone()).collect()
    }

    /// Returns the workloads that must not have trials of their own.
    pub(super) fn governed(&self) -> Governed {
        let mut governed = Governed::new();
        for source in self.all.values().filter(|source| !source.running().has_own_trials) {
            let record = if source.kept().any(|it| it.has_own_trials) { OwnRecord::Kept } else { OwnRecord::Forgotten };
            let workloads = source.kept().flat_map(|edition| &edition.items).filter(|item| item.template.is_some());
            governed.extend(workloads.map(|item| (item.subject.clone(), record)));
        }
        governed
    }
}
