//! A summary of every object, with the lookups that keep the cost of a change independent of unrelated objects.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use husk_api::view;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

use super::tags::{self, Tag};
use crate::kinds::{JOB, POD};
use crate::{Kind, PodInfo, Target, order};

pub(super) const ORPHAN: &str = "orphan";
pub(super) const FOREGROUND: &str = "foregroundDeletion";
/// The finalizer that keeps a pod until its Job has counted it.
pub(super) const JOB_TRACKING: &str = "batch.kubernetes.io/job-tracking";

pub(super) type Uid = Arc<str>;

/// The progress of an object's deletion.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Deletion {
    NotRequested,
    /// The object waits for a grace period or for finalizers of other controllers.
    Requested,
    /// The object waits until its dependents no longer refer to it.
    Orphaning,
    /// The object waits until its blocking dependents are gone.
    Foreground,
}

/// An entry of `metadata.ownerReferences`.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Owner {
    pub(super) uid: Uid,
    /// The owner's kind, or `None` if its absence must not cause a deletion.
    pub(super) kind: Option<Kind>,
    pub(super) name: Box<str>,
    pub(super) is_controller: bool,
    pub(super) is_blocked: bool,
}

/// The parts of an observed object, which is either a tree or stored bytes.
pub(super) struct Parts<'a> {
    pub(super) uid: &'a str,
    pub(super) version: &'a str,
    pub(super) meta: view::ObjectMeta<'a>,
    pub(super) spec: view::Json<'a>,
    pub(super) status: view::Json<'a>,
}

/// The summary of an object.
#[derive(Debug)]
pub(super) struct Entry {
    pub(super) kind: Kind,
    pub(super) namespace: Box<str>,
    pub(super) name: Box<str>,
    pub(super) version: Box<str>,
    pub(super) generation: i64,
    /// Position in the order in which the objects were first observed.
    pub(super) sequence: u64,
    pub(super) deletion: Deletion,
    pub(super) owners: Box<[Owner]>,
    /// Whether the object is a pod with the finalizer [`JOB_TRACKING`].
    pub(super) is_tracked: bool,
    /// Tags under which controllers that do not own the object find it.
    pub(super) offers: Box<[Tag]>,
    /// Tags of the objects that the controller of this object needs in addition to its own.
    pub(super) wants: Box<[Tag]>,
    /// Whether the object is a Job with a terminal condition.
    pub(super) is_finished_job: bool,
    /// Whether the object is a finished Job with `ttlSecondsAfterFinished`.
    pub(super) is_expiring_job: bool,
    /// The summary of a pod, unless it is a mirror pod, a bare pod, or its Job no longer needs it.
    pub(super) pod: Option<Box<PodInfo>>,
    /// The labels of a *bare* pod: an active one without owners and finalizers. They suffice to adopt it.
    pub(super) bare_labels: Option<Box<[(String, String)]>>,
}

impl Entry {
    /// Summarises an object. `owner_kind` resolves the `apiVersion` and `kind` of an owner.
    pub(super) fn new(kind: Kind, parts: &Parts<'_>, owner_kind: &dyn Fn(&str, &str) -> Option<Kind>) -> Self {
        let Parts { version, meta, spec, status, .. } = *parts;
        // A mirror pod belongs to a manifest file, whatever its labels and owners are.
        let is_mirror = kind == POD && meta.annotations().contains_key("kubernetes.io/config.mirror");
        let owner = |reference: view::OwnerReference<'_>| Owner {
            uid: reference.uid().into(),
            kind: owner_kind(reference.api_version(), reference.kind()),
            name: reference.name().into(),
            is_controller: reference.controller() == Some(true),
            is_blocked: reference.block_owner_deletion() == Some(true),
        };

        let finalizers = meta.finalizers();
        let deletion = match meta.is_terminating() {
            false => Deletion::NotRequested,
            true if finalizers.contains(ORPHAN) => Deletion::Orphaning,
            true if finalizers.contains(FOREGROUND) => Deletion::Foreground,
            true => Deletion::Requested,
        };

        let is_terminal =
            |it: view::JobCondition<'_>| it.status() == "True" && matches!(it.type_(), "Complete" | "Failed");
        let is_finished_job = kind == JOB && status.view::<view::JobStatus>().conditions().any(is_terminal);
        let mut entry = Self {
            kind,
            is_finished_job,
            is_expiring_job: is_finished_job && spec.view::<view::JobSpec>().ttl_seconds_after_finished().is_some(),
            namespace: meta.namespace().into(),
            name: meta.name().into(),
            version: version.into(),
            generation: meta.generation().unwrap_or(0),
            sequence: 0,
            deletion,
            owners: meta.owner_references().filter(|_| !is_mirror).map(owner).collect(),
            is_tracked: kind == POD && finalizers.contains(JOB_TRACKING),
            offers: if is_mirror { Box::default() } else { tags::offers(kind, meta, spec).into() },
            wants: if is_finished_job { Box::default() } else { tags::wants(kind, meta, spec).into() },
            pod: None,
            bare_labels: None,
        };
        if kind != POD || is_mirror {
            return entry;
        }

        let status: view::PodStatus = status.view();
        let is_active = deletion == Deletion::NotRequested && !matches!(status.phase(), "Succeeded" | "Failed");
        if is_active && entry.owners.is_empty() && finalizers.is_empty() {
            entry.bare_labels = Some(meta.labels().iter().map(|(key, value)| (key.into(), value.into())).collect());
        } else {
            let pod = entry.pod.insert(Box::new(PodInfo::new(meta, status)));
            pod.metadata.resource_version = Some(version.into());
        }
        entry
    }

    /// Returns the labels and the version of a bare pod.
    pub(super) fn bare_metadata(&self) -> Option<ObjectMeta> {
        let labels = Some(order::tree(self.bare_labels.as_ref()?.iter().cloned()));
        Some(ObjectMeta { labels, resource_version: Some(self.version.to_string()), ..ObjectMeta::default() })
    }

    pub(super) fn controller(&self) -> Option<&Owner> {
        self.owners.iter().find(|owner| owner.is_controller)
    }

    /// Returns whether this object's namespace allows it to own `dependent`.
    pub(super) fn can_own(&self, dependent: &Self) -> bool {
        self.namespace.is_empty() || self.namespace == dependent.namespace
    }

    pub(super) fn target(&self, uid: &str) -> Target {
        Target { kind: self.kind, namespace: (*self.namespace).into(), name: (*self.name).into(), uid: uid.into() }
    }
}

/// The relation of an object to a tag.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Link {
    /// The tag is that of one of the object's owners.
    OwnedBy,
    Offers,
    Wants,
}

/// The summaries of all objects.
#[derive(Debug, Default)]
pub(super) struct Index {
    entries: BTreeMap<Uid, Box<Entry>>,
    links: BTreeSet<(Link, Tag, Uid)>,
}

impl Index {
    pub(super) fn get(&self, uid: &str) -> Option<&Entry> {
        self.entries.get(uid).map(Box::as_ref)
    }

    /// Sets the version of a bare pod. Returns `false` for any other object.
    pub(super) fn set_bare_version(&mut self, uid: &str, version: u64) -> bool {
        let Some(entry) = self.entries.get_mut(uid).filter(|entry| entry.bare_labels.is_some()) else { return false };
        entry.version = version.to_string().into();
        true
    }

    pub(super) fn pod_mut(&mut self, uid: &str) -> Option<&mut PodInfo> {
        self.entries.get_mut(uid)?.pod.as_deref_mut()
    }

    pub(super) fn all(&self) -> impl Iterator<Item = (&Uid, &Entry)> {
        self.entries.iter().map(|(uid, entry)| (uid, &**entry))
    }

    /// Adds the entry of an object that is not in the index.
    pub(super) fn insert(&mut self, uid: &Uid, entry: Entry) {
        self.links.extend(links(&entry).map(|(link, tag)| (link, tag, uid.clone())));
        self.entries.insert(uid.clone(), Box::new(entry));
    }

    pub(super) fn remove(&mut self, uid: &Uid) -> Option<Box<Entry>> {
        let entry = self.entries.remove(uid)?;
        for (link, tag) in links(&entry) {
            self.links.remove(&(link, tag, uid.clone()));
        }
        Some(entry)
    }

    /// Drops the summary of a pod that a finished Job has released. It is most of the memory for such a Job.
    pub(super) fn compact(&mut self, uid: &str) {
        let job = self.get(uid).filter(|entry| !entry.is_tracked).and_then(|entry| self.get(&entry.controller()?.uid));
        if job.is_some_and(|job| job.is_finished_job)
            && let Some(entry) = self.entries.get_mut(uid)
        {
            entry.pod = None;
        }
    }

    /// Returns the objects with a link to a tag. Tags can collide, so the caller must check the objects.
    pub(super) fn linked(&self, link: Link, tag: Tag) -> impl Iterator<Item = (&Uid, &Entry)> {
        let range = self.links.range((link, tag, Uid::default())..);
        let range = range.take_while(move |found| (found.0, found.1) == (link, tag));
        range.filter_map(|(.., uid)| Some((uid, self.get(uid)?)))
    }

    /// Returns the objects that refer to an owner, each with its reference.
    pub(super) fn dependents<'a>(&'a self, owner: &'a str) -> impl Iterator<Item = (&'a Uid, &'a Entry, &'a Owner)> {
        self.linked(Link::OwnedBy, tags::hash(&[owner])).filter_map(move |(uid, entry)| {
            Some((uid, entry, entry.owners.iter().find(|reference| *reference.uid == *owner)?))
        })
    }

    /// Returns whether an object is its own direct or indirect owner.
    pub(super) fn owns_itself(&self, uid: &str) -> bool {
        let mut visited = BTreeSet::new();
        let mut unvisited = Vec::from_iter(self.get(uid).filter(|_| self.dependents(uid).next().is_some()));
        while let Some(entry) = unvisited.pop() {
            for reference in &entry.owners {
                let owner = self.get(&reference.uid).filter(|owner| owner.can_own(entry));
                unvisited.extend(owner.filter(|_| visited.insert(&*reference.uid)));
            }
        }
        visited.contains(uid)
    }

    /// Returns the objects of which `owner` is the controller.
    pub(super) fn children<'a>(&'a self, owner: &'a str) -> impl Iterator<Item = (&'a Uid, &'a Entry)> {
        let parent = self.get(owner);
        let is_child = move |entry: &Entry| parent.is_some_and(|parent| parent.can_own(entry));
        let children =
            self.dependents(owner).filter(move |(_, entry, reference)| reference.is_controller && is_child(entry));
        children.map(|(uid, entry, _)| (uid, entry))
    }

    /// Returns the pods of which `owner` is the controller.
    pub(super) fn pods<'a>(&'a self, owner: &'a str) -> Vec<&'a PodInfo> {
        self.children(owner).filter_map(|(_, entry)| entry.pod.as_deref()).collect()
    }

    /// Returns the objects that offer a tag which `entry` wants.
    pub(super) fn wanted<'a>(&'a self, entry: &'a Entry) -> impl Iterator<Item = (&'a Uid, &'a Entry)> {
        entry.wants.iter().flat_map(|tag| self.linked(Link::Offers, *tag)).filter(|(_, found)| found.can_own(entry))
    }
}

fn links(entry: &Entry) -> impl Iterator<Item = (Link, Tag)> {
    let owners = entry.owners.iter().map(|owner| (Link::OwnedBy, tags::hash(&[&owner.uid])));
    let offers = entry.offers.iter().map(|tag| (Link::Offers, *tag));
    owners.chain(offers).chain(entry.wants.iter().map(|tag| (Link::Wants, *tag)))
}
