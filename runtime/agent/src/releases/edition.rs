//! The contents of one release.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use husk_api::manifest::content_digest;
use husk_release::Terms;

use super::data::Definitions;
use super::item::{Body, Item, Template, TrialAnnotation};
use crate::sources::contents::Contents;

/// The objects and static pods of one version of a bundle or a file.
#[derive(Clone, Debug, Default)]
pub(super) struct Edition {
    /// The version, or else the start of the digest.
    pub(super) label: String,
    pub(super) items: Vec<Arc<Item>>,
    /// Whether its workloads have trials of their own, because an earlier agent has started them.
    pub(super) has_own_trials: bool,
}

impl Edition {
    /// Creates an edition. Without a label, it is named after its contents.
    pub(super) fn new(contents: &Contents, label: Option<String>, node_name: &str) -> Self {
        let pods = contents.pods.iter().cloned().map(Body::Pod);
        let bodies = pods.chain(contents.objects.iter().cloned().map(Body::Object));
        let items = Vec::from_iter(bodies.filter_map(|body| Item::new(body, node_name)).map(Arc::new));

        let mut edition = Self { items, ..Self::default() };
        edition.label = label.unwrap_or_else(|| content_digest(&String::from_iter(edition.ids()))[..12].to_owned());
        edition
    }

    fn ids(&self) -> BTreeSet<&str> {
        self.items.iter().map(|item| item.id.as_str()).collect()
    }

    pub(super) fn has_same_items(&self, other: &Self) -> bool {
        self.ids() == other.ids()
    }

    pub(super) fn by_subject(&self) -> BTreeMap<&str, &Arc<Item>> {
        self.items.iter().map(|item| (item.subject.as_str(), item)).collect()
    }

    pub(super) fn templates(&self) -> impl Iterator<Item = &Template> {
        self.items.iter().filter_map(|item| item.template.as_ref())
    }

    pub(super) fn has_annotation(&self, trial: TrialAnnotation) -> bool {
        self.templates().any(|template| template.trial == trial)
    }

    pub(super) fn data_format(&self) -> u64 {
        self.templates().map(|template| template.data_format).max().unwrap_or(0)
    }

    /// Returns the longest times that any of its templates asks for.
    pub(super) fn terms(&self) -> Terms {
        self.templates().fold(Terms::default(), |all, Template { terms, .. }| Terms {
            settle: all.settle.max(terms.settle),
            deadline: all.deadline.max(terms.deadline),
            min_ready: all.min_ready.max(terms.min_ready),
        })
    }

    /// Returns the objects whose definition or data differs from `other`, with the `users` from elsewhere whose data does.
    pub(super) fn differences(&self, other: &Self, users: &[Arc<Item>]) -> BTreeSet<String> {
        let (own_ids, other_ids) = (self.ids(), other.ids());
        let added = self.items.iter().filter(|item| !other_ids.contains(item.id.as_str()));
        let removed = other.items.iter().filter(|item| !own_ids.contains(item.id.as_str()));

        let [own_data, other_data] = [self, other].map(|edition| Definitions::new(&edition.items));
        let affected = self.items.iter().chain(users).filter(|item| own_data.differ_for(&other_data, item));
        added.chain(removed).chain(affected).map(|item| item.subject.clone()).collect()
    }
}
