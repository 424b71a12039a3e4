//! Field management: server-side apply, and the owners that every write records in `metadata.managedFields`.
//!
//! The results are those of upstream's structured-merge-diff and field manager. All objects in this module have the
//! [canonical form](crate::types::canonicalize) and no `managedFields`.

mod check;
mod convert;
mod entries;
mod last_applied;
mod merge;
mod scale;
mod set;
mod walk;

use husk_api::view;
use serde_json::Value;

use self::entries::{Entry, Manager, Operation};
use self::set::{FieldSet, Reach};
use self::walk::{Comparison, fields_of};
use crate::metadata::{now, take_managed_fields};
use crate::registry::{ObjectRef, WriteOptions};
use crate::resource::Resource;
use crate::resources::{PODS, put};
use crate::size;
use crate::status::{ApiError, Cause, MAX_CAUSES};
use crate::types::Type;

pub(crate) use self::entries::{MAX_MANAGER_BYTES, Owners};

/// The manager that receives the existing fields of an untracked object.
const BEFORE_FIRST_APPLY: &str = "before-first-apply";
/// The managers of `husk apply` and of manifest files. They check their files themselves, and these may repeat the key
/// of a list, such as the name of a variable.
const HUSK_MANAGERS: [&str; 2] = ["husk", "husk-manifests"];
/// The managers whose fields count as unowned for [`HUSK_MANAGERS`]. `husk apply` has no client-side mode, which is how
/// `kubectl apply` changes the objects of `kubectl create`.
const YIELDING_TO_HUSK: [&str; 2] = ["husk-create", BEFORE_FIRST_APPLY];
/// The fields that no manager owns.
const UNOWNED: [&str; 11] = [
    "apiVersion",
    "kind",
    "metadata",
    "metadata.creationTimestamp",
    "metadata.generation",
    "metadata.managedFields",
    "metadata.name",
    "metadata.namespace",
    "metadata.resourceVersion",
    "metadata.selfLink",
    "metadata.uid",
];

/// The author of a write, and the endpoint that it uses.
#[derive(Clone, Copy, Debug)]
pub(super) struct FieldManager<'a> {
    pub(super) resource: &'static Resource,
    /// Name of the subresource, or empty for the object itself.
    subresource: &'static str,
    name: &'a str,
    /// Whether an apply takes over the fields that other managers own.
    force: bool,
}

impl Owners {
    /// Returns the owners in `entries`, for an object whose other fields are `live`. Malformed entries count as none.
    pub(super) fn read(resource: &Resource, entries: &Value, live: &Value) -> Self {
        let mut owners = Self::parse(entries).unwrap_or_default();
        convert::swap_versions(&mut owners, resource);
        convert::reconcile(&mut owners, resource, live);
        owners
    }

    /// Returns the owners that a client has put into an object, or `None` if the stored ones remain. A list that is
    /// empty or has one empty entry removes all owners.
    pub(super) fn submitted(resource: &Resource, entries: &Value, live: &Value) -> Option<Self> {
        let is_reset = match entries.as_array()?.as_slice() {
            [only] => only.as_object().is_some_and(serde_json::Map::is_empty),
            other => other.is_empty(),
        };
        Some(Self::read(resource, entries, live)).filter(|owners| is_reset || !owners.0.is_empty())
    }

    /// Sets the `managedFields` of an object, and checks its size. An object that only fits without them becomes
    /// untracked, unless an apply relies on them.
    pub(super) fn write_if_fitting(
        mut self,
        resource: &Resource,
        object: &mut Value,
        old: Option<&Value>,
    ) -> Result<(), ApiError> {
        convert::swap_versions(&mut self, resource);
        let is_applied = self.0.keys().any(|manager| manager.operation == Operation::Apply);
        put(&mut object["metadata"], "managedFields", self.into_json());

        let checked = size::check(resource, view::meta(object).name(), object, old);
        if checked.is_ok() || is_applied {
            return checked;
        }
        take_managed_fields(object);
        size::check(resource, view::meta(object).name(), object, old)
    }
}

impl<'a> FieldManager<'a> {
    pub(super) fn new(target: ObjectRef<'_>, options: &'a WriteOptions) -> Self {
        Self {
            resource: target.resource,
            subresource: target.subresource.map_or("", |subresource| subresource.name),
            name: options.field_manager.as_deref().unwrap_or("unknown"),
            force: options.force,
        }
    }

    /// Returns the same manager for the payload of a subresource.
    pub(super) fn for_payload(self, resource: &'static Resource) -> Self {
        Self { resource, ..self }
    }

    /// Returns the owners of a new object that was not applied.
    pub(super) fn create(self, object: &Value) -> Owners {
        let mut owners = Owners::default();
        self.record_update(&self.root().zero(), object, &mut owners);
        owners
    }

    /// Makes the manager the only owner of the fields that an update changes, unless the object is untracked.
    pub(super) fn update(self, live: &Value, object: impl FnOnce() -> Value, owners: &mut Owners) {
        if !owners.0.is_empty() {
            self.record_update(live, &object(), owners);
        }
    }

    /// Like [`update`](Self::update), and also for an untracked object.
    pub(super) fn record_update(self, live: &Value, object: &Value, owners: &mut Owners) {
        convert::drop_other_groups(owners, self.resource);
        let manager = self.identity(Operation::Update(self.resource.api_version()));
        let before = owners.0.get(&manager).cloned();
        let Comparison { mut changed, removed } = self.compare(live, object);
        for entry in owners.0.values_mut() {
            entry.set.extract(&changed);
            entry.set.extract(&removed);
        }

        changed.remove_paths(&UNOWNED, Reach::Path);
        if !changed.is_empty() {
            changed.add(owners.0.remove(&manager).unwrap_or_default().set);
            owners.0.insert(manager, self.changed_entry(changed, before));
        }
        owners.drop_empty();
        owners.limit_updaters();
    }

    /// Applies a configuration to an object, or to none. Returns the result, which still has to be decoded.
    pub(super) fn apply(self, live: Option<&Value>, applied: &Value, owners: &mut Owners) -> Result<Value, ApiError> {
        self.check(applied)?;
        let root = self.root();
        let empty = root.zero();
        let live = live.unwrap_or(&empty);
        if owners.0.is_empty() {
            Self { name: BEFORE_FIRST_APPLY, ..self }.record_update(&empty, live, owners);
        }
        if HUSK_MANAGERS.contains(&self.name) {
            owners.0.retain(|manager, _| !YIELDING_TO_HUSK.contains(&manager.name.as_str()));
        }

        let manager = self.identity(Operation::Apply);
        let time = owners.0.get(&manager).and_then(|entry| entry.time.clone());
        convert::drop_other_groups(owners, self.resource);
        let before = owners.0.remove(&manager);
        let mut set = fields_of(root, applied);
        self.filter(&mut set);
        let mut object = live.clone();
        merge::merge(root, &mut object, applied);
        if let Some(before) = &before {
            let mut owned = owners.all_fields();
            owned.add(set.clone());
            merge::prune(root, &mut object, before.set.clone(), owned);
        }
        self.take_fields(live, &object, owners)?;

        set.remove_paths(&UNOWNED, Reach::Path);
        let entry = if object == *live {
            Entry { set, api_version: self.resource.api_version(), time }
        } else {
            self.changed_entry(set, before)
        };
        owners.0.insert(manager, entry);
        owners.drop_empty();

        if self.name == last_applied::KUBECTL {
            last_applied::refresh(&mut object, applied);
        }
        Ok(object)
    }

    /// Rejects a configuration that cannot be merged.
    fn check(self, applied: &Value) -> Result<(), ApiError> {
        super::incoming::check_applied_kind(self.resource, applied)?;
        if HUSK_MANAGERS.contains(&self.name) {
            return Ok(());
        }
        if applied["metadata"]["managedFields"].is_array() {
            return Err(ApiError::bad_request("metadata.managedFields must be nil"));
        }

        check::check(self.root(), applied).map_err(|problem| {
            let meta = view::meta(applied);
            let Resource { group, version, kind, .. } = self.resource;
            let object = format!("{}/{}; {group}/{version}, Kind={kind}", meta.namespace(), meta.name());
            ApiError::untyped(format!("failed to create typed patch object ({object}): {problem}"))
        })
    }

    /// Takes the fields that an apply changes or removes from the other managers. Fails on a conflict.
    fn take_fields(self, live: &Value, object: &Value, others: &mut Owners) -> Result<(), ApiError> {
        if others.0.is_empty() {
            return Ok(());
        }
        let Comparison { changed, removed } = self.compare(live, object);
        let is_kubectl = self.name == last_applied::KUBECTL;
        let allowed =
            is_kubectl.then(|| last_applied::unchanged_fields(self.root(), live)).flatten().unwrap_or_default();

        let mut conflicts = Vec::new();
        for (manager, entry) in &mut others.0 {
            let mut taken = entry.set.extract(&changed);
            entry.set.extract(&removed);
            taken.extract(&allowed);
            if !taken.is_empty() && !self.force {
                conflicts.push((manager, taken));
            }
        }
        if conflicts.is_empty() { Ok(()) } else { Err(conflict_error(&conflicts)) }
    }

    /// Returns the entry after a write that has changed the object.
    fn changed_entry(self, set: FieldSet, before: Option<Entry>) -> Entry {
        // A new time would turn each change of a status that is kept in memory into a write to flash.
        let same = before.filter(|before| self.subresource == "status" && before.set == set);
        let time = same.and_then(|before| before.time).unwrap_or_else(|| now().to_string());
        Entry { set, api_version: self.resource.api_version(), time: Some(time) }
    }

    fn compare(self, live: &Value, object: &Value) -> Comparison {
        let mut comparison = Comparison::new(self.root(), Some(live), Some(object));
        self.filter(&mut comparison.changed);
        self.filter(&mut comparison.removed);
        comparison
    }

    /// Removes the fields that the endpoint resets, which a write therefore cannot own.
    fn filter(self, set: &mut FieldSet) {
        let reset: &[&str] = match (self.subresource, self.resource.kind) {
            ("", _) if self.resource.subresource("status").is_some() => &["status"],
            ("status", "Deployment") => &["spec", "metadata.labels"],
            ("status", kind) if kind == PODS.kind => {
                &["spec", "metadata.deletionTimestamp", "metadata.ownerReferences"]
            }
            ("status", _) => &["spec"],
            _ => return,
        };
        set.remove_paths(reset, Reach::Subtree);
    }

    fn identity(self, operation: Operation) -> Manager {
        Manager { name: self.name.into(), operation, subresource: self.subresource.into() }
    }

    fn root(self) -> Type {
        Type::from_resource(self.resource)
    }
}

fn conflict_error(conflicts: &[(&Manager, FieldSet)]) -> ApiError {
    let mut causes = Vec::new();
    let mut lines = Vec::new();
    for (manager, fields) in conflicts {
        let paths = fields.display(MAX_CAUSES - causes.len());
        lines.extend((!paths.is_empty()).then(|| format!("conflicts with {manager}:")));
        for field in paths {
            lines.push(format!("- {field}"));
            causes.push(Cause { reason: "FieldManagerConflict", message: format!("conflict with {manager}"), field });
        }
    }

    let count: usize = conflicts.iter().map(|(_, fields)| fields.len()).sum();
    let message = match causes.as_slice() {
        [only] => format!("Apply failed with 1 conflict: {}: {}", only.message, only.field),
        _ => format!("Apply failed with {count} conflicts: {}", lines.join("\n")),
    };
    ApiError::new(409, "Conflict", message).causes(causes)
}
