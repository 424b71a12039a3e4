//! The volume controller: binds claims to volumes, provisions and reclaims directories, and protects both while they
//! are in use.
//!
//! [`reconcile`] plans at most one write for each object, and the driver calls it until the plan has no steps. The
//! steps of a plan do not depend on each other, so any of them may fail or be lost to a power cut.
//!
//! Three rules protect the data:
//!
//! * A volume is stored before its directory is created, and removed after its directory, so no directory leaks.
//! * A directory is removed only after a deletion was recorded in its volume. A missing object is never a reason.
//! * A directory has an *owner* on disk: the namespace and the name of its claim. If the objects are lost, a new claim
//!   with that name gets the directory.

mod binding;
mod consumer;
mod object;
mod protection;
mod provisioning;
mod reclaim;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use jiff::Timestamp;
use serde_json::Value;

pub use self::consumer::Consumer;
use self::object::{claim_uid, is_terminating, name, uid};
pub use self::provisioning::default_class;
use crate::{Event, order};

/// An object as JSON.
pub type Object = Arc<Value>;

/// The input of a reconciliation.
#[derive(Clone, Debug, Default)]
pub struct Snapshot {
    /// All PersistentVolumeClaims.
    pub claims: Vec<Object>,
    /// All PersistentVolumes.
    pub volumes: Vec<Object>,
    /// All StorageClasses.
    pub classes: Vec<Object>,
    /// The pods that refer to claims.
    pub consumers: Vec<Arc<Consumer>>,
    /// The uids of the claims that the kubelet has mounted. Only deleted claims need to be listed.
    pub mounted: BTreeSet<String>,
    /// The provisioned directories by name, with their owners as `NAMESPACE/NAME`.
    pub directories: BTreeMap<String, Option<String>>,
    /// Absolute path of the parent of the provisioned directories.
    pub root: String,
    /// Size of the file system that holds them, in bytes.
    pub disk_bytes: u64,
    /// The Node.
    pub node: Object,
}

/// A write to the store or to the disk.
#[derive(Clone, Debug, PartialEq)]
pub enum Action {
    /// Creates a claim or a volume.
    Create(Value),
    /// Replaces a claim or a volume, including its status, unless its resource version has changed.
    Update(Value),
    /// Removes a claim or a volume, unless its resource version has changed.
    Remove(Object),
    /// Creates a directory unless it exists, and then records its owner.
    OwnDirectory {
        /// Name of the directory.
        name: String,
        /// The claim, as `NAMESPACE/NAME`.
        owner: String,
    },
    /// Removes the record of a directory's owner.
    DisownDirectory(String),
    /// Removes a directory with its contents.
    RemoveDirectory(String),
}

/// An action and the object on whose behalf it is performed.
#[derive(Clone, Debug, PartialEq)]
pub struct Step {
    /// The write.
    pub action: Action,
    /// The object that the events of this step refer to.
    pub about: Object,
    /// The event to record if the action succeeds.
    pub event: Option<Event>,
}

/// The result of a reconciliation.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Plan {
    /// Writes that are independent of each other.
    pub steps: Vec<Step>,
    /// The reasons why objects cannot make progress. Each stays in all plans until its cause is removed.
    pub conditions: Vec<(Object, Event)>,
    /// Whether a deletion waits only for the kubelet to unmount a claim, which changes no object.
    pub waits_for_unmount: bool,
}

/// Plans the next step for every claim and volume.
pub fn reconcile(snapshot: &Snapshot, now: Timestamp) -> Plan {
    let mut planner = Planner {
        snapshot,
        now,
        claims_by_uid: order::tree(snapshot.claims.iter().map(|claim| (uid(claim), claim))),
        volumes_by_name: order::tree(snapshot.volumes.iter().map(|volume| (name(volume), volume))),
        volumes_by_claim: BTreeMap::new(),
        planned_volumes: BTreeSet::new(),
        plan: Plan::default(),
    };
    for volume in &snapshot.volumes {
        planner.volumes_by_claim.entry(claim_uid(volume)).or_default().push(volume);
    }
    planner.create_ephemeral_claims();
    // Claims that name their volume choose first.
    for has_volume_name in [true, false] {
        for claim in snapshot.claims.iter().filter(|claim| object::volume_name(claim).is_some() == has_volume_name) {
            if is_terminating(claim) { planner.finalize_claim(claim) } else { planner.bind(claim) }
        }
    }
    for volume in &snapshot.volumes {
        if !planner.planned_volumes.contains(name(volume)) {
            planner.sync_volume(volume);
        }
    }
    planner.plan
}

/// The state of one reconciliation.
struct Planner<'a> {
    snapshot: &'a Snapshot,
    now: Timestamp,
    claims_by_uid: BTreeMap<&'a str, &'a Object>,
    volumes_by_name: BTreeMap<&'a str, &'a Object>,
    /// Volumes by the uid in their `claimRef`.
    volumes_by_claim: BTreeMap<&'a str, Vec<&'a Object>>,
    /// Names of the volumes that the plan already changes.
    planned_volumes: BTreeSet<&'a str>,
    plan: Plan,
}

impl<'a> Planner<'a> {
    fn step(&mut self, about: &Object, action: Action) {
        self.plan.steps.push(Step { action, about: about.clone(), event: None });
    }

    /// Attaches an event to the last step.
    fn then_record(&mut self, is_warning: bool, reason: &'static str, message: String) {
        if let Some(step) = self.plan.steps.last_mut() {
            step.event = Some(Event { is_warning, reason, message });
        }
    }

    /// Plans to replace an object if `changed` differs from it. Returns whether it does.
    fn update(&mut self, object: &'a Object, changed: Value) -> bool {
        if changed == **object {
            return false;
        }
        if object["kind"] == "PersistentVolume" {
            self.planned_volumes.insert(name(object));
        }
        let is_removable = is_terminating(&changed) && object::items(&changed["metadata"]["finalizers"]).is_empty();
        self.step(object, if is_removable { Action::Remove(object.clone()) } else { Action::Update(changed) });
        true
    }

    fn normal(&mut self, about: &Object, reason: &'static str, message: String) {
        self.plan.conditions.push((about.clone(), Event { is_warning: false, reason, message }));
    }

    fn warning(&mut self, about: &Object, reason: &'static str, message: String) {
        self.plan.conditions.push((about.clone(), Event { is_warning: true, reason, message }));
    }

    /// Returns the volumes whose `claimRef` has the uid of a claim.
    fn volumes_of(&self, claim: &Value) -> &[&'a Object] {
        self.volumes_by_claim.get(uid(claim)).map(Vec::as_slice).unwrap_or_default()
    }
}
