//! Server-side apply: each manager submits its full desired state, and the server tracks field ownership.
//!
//! Tracking starts with the first apply. Objects that were never applied have no `managedFields`.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Map, Value, json};

use super::fields::{FieldSet, Path, Step, display_path, remove_at, value_at};
use super::lists::Lists;
use super::strategic;
use crate::metadata::now;
use crate::resource::Resource;
use crate::resources::apply_lists;
use crate::status::{ApiError, Cause};

/// Identity of a field manager: name, operation and subresource.
type Manager = (String, String, String);

/// The field manager of a request and its options.
#[derive(Clone, Debug)]
pub(crate) struct Applier {
    /// `fieldManager`.
    pub(crate) manager: String,
    /// Whether to take ownership of conflicting fields.
    pub(crate) force: bool,
    /// Name of the subresource; empty for the object itself.
    pub(crate) subresource: String,
}

impl Applier {
    fn key(&self, operation: &str) -> Manager {
        (self.manager.clone(), operation.into(), self.subresource.clone())
    }

    /// Applies a configuration to an existing object.
    pub(crate) fn apply(&self, applied: &Value, current: &Value, resource: &Resource) -> Result<Value, ApiError> {
        let lists = Lists(apply_lists(resource));
        let mut managed = Managed::from_object(current);
        let manager_key = self.key("Apply");
        let before = managed.0.remove(&manager_key).map(|owned| owned.set).unwrap_or_default();
        let set = FieldSet::from_object(applied, lists);
        let conflicts = managed.conflicts(&set, applied, current);
        if !conflicts.is_empty() && !self.force {
            return Err(conflict_error(&conflicts, resource));
        }
        for (owner, path) in &conflicts {
            if let Some(owned) = managed.0.get_mut(owner) {
                owned.set.0.remove(path);
            }
        }
        let mut object = current.clone();
        strategic::apply(applied, &mut object, apply_lists(resource))?;
        // Visit parents first, so that an item is removed as a whole. An item that remains keeps its merge key.
        for path in before.0.iter().filter(|path| !set.0.contains(*path) && !is_key(path)) {
            let is_owned =
                |set: &FieldSet| set.0.range(path.clone()..).next().is_some_and(|next| next.starts_with(path));
            if !is_owned(&set) && !managed.0.values().any(|owned| is_owned(&owned.set)) {
                remove_at(&mut object, path);
            }
        }
        managed.put(manager_key, set, current, resource);
        managed.write(&mut object);
        Ok(object)
    }

    /// Records the field ownership of a new object.
    pub(crate) fn record_create(&self, applied: &Value, object: &mut Value, resource: &Resource) {
        let mut managed = Managed::default();
        managed.put(self.key("Apply"), FieldSet::from_object(applied, Lists(apply_lists(resource))), object, resource);
        managed.write(object);
    }

    /// Records a write other than an apply. The writer becomes the owner of the changed fields.
    pub(crate) fn record_update(&self, current: &Value, object: &mut Value, resource: &Resource) {
        let mut managed = Managed::from_object(current);
        if managed.0.is_empty() {
            return;
        }
        let lists = Lists(apply_lists(resource));
        let (before, after) = (FieldSet::from_object(current, lists), FieldSet::from_object(object, lists));
        let is_same = |path: &Path| value_at(current, path) == value_at(object, path);
        let is_item = |path: &Path| matches!(path.last(), Some(Step::Item(..)));
        let changed: BTreeSet<&Path> =
            after.0.iter().filter(|path| !before.0.contains(*path) || !is_item(path) && !is_same(path)).collect();
        for owned in managed.0.values_mut() {
            owned.set.0.retain(|path| !changed.contains(path) && value_at(object, path).is_some());
        }
        if !changed.is_empty() {
            let manager_key = self.key("Update");
            let mut set = managed.0.remove(&manager_key).map(|owned| owned.set).unwrap_or_default();
            set.0.extend(changed.into_iter().cloned());
            managed.put(manager_key, set, current, resource);
        }
        managed.write(object);
    }
}

/// Returns whether the path is the merge key of a list item.
fn is_key(path: &Path) -> bool {
    matches!(path.as_slice(), [.., Step::Item(name, _), Step::Field(field)] if name == field)
}

/// The fields owned by one manager.
#[derive(Clone, Debug, Default)]
struct Owned {
    set: FieldSet,
    version: String,
    time: String,
}

/// All managers of an object.
#[derive(Clone, Debug, Default)]
struct Managed(BTreeMap<Manager, Owned>);

impl Managed {
    fn from_object(object: &Value) -> Self {
        let entries = object["metadata"]["managedFields"].as_array().into_iter().flatten();
        let read = |entry: &Value| {
            let text = |field: &str| entry[field].as_str().unwrap_or_default().to_owned();
            let owned =
                Owned { set: FieldSet::read(&entry["fieldsV1"]), version: text("apiVersion"), time: text("time") };
            ((text("manager"), text("operation"), text("subresource")), owned)
        };
        Self(entries.map(read).collect())
    }

    /// Sets the fields of a manager. If they are unchanged, the timestamp is kept, so that the apply is a no-op.
    fn put(&mut self, manager: Manager, set: FieldSet, current: &Value, resource: &Resource) {
        let before = Self::from_object(current).0.remove(&manager).filter(|owned| owned.set == set);
        let time = before.map_or_else(|| now().to_string(), |owned| owned.time);
        self.0.insert(manager, Owned { set, version: resource.api_version(), time });
    }

    /// Returns the fields that other managers own and whose values would change.
    fn conflicts(&self, set: &FieldSet, applied: &Value, current: &Value) -> Vec<(Manager, Path)> {
        let theirs = self.0.iter().flat_map(|(manager, owned)| owned.set.0.iter().map(move |path| (manager, path)));
        let differs = |path: &Path| {
            let is_item = matches!(path.last(), Some(Step::Item(..)));
            !is_item && value_at(applied, path) != value_at(current, path)
        };
        theirs
            .filter(|(_, path)| set.0.contains(*path) && differs(path))
            .map(|(manager, path)| (manager.clone(), path.clone()))
            .collect()
    }

    fn write(self, object: &mut Value) {
        let entries: Vec<Value> = self
            .0
            .into_iter()
            .filter(|(_, owned)| !owned.set.0.is_empty())
            .map(|((manager, operation, subresource), owned)| {
                let mut entry = json!({
                    "manager": manager,
                    "operation": operation,
                    "apiVersion": owned.version,
                    "time": owned.time,
                    "fieldsType": "FieldsV1",
                    "fieldsV1": owned.set.to_json(),
                });
                if !subresource.is_empty() {
                    entry["subresource"] = subresource.into();
                }
                entry
            })
            .collect();
        if !object["metadata"].is_object() {
            object["metadata"] = Value::Object(Map::new());
        }
        if let Some(metadata) = object["metadata"].as_object_mut() {
            if entries.is_empty() {
                metadata.remove("managedFields");
            } else {
                metadata.insert("managedFields".into(), entries.into());
            }
        }
    }
}

fn conflict_error(conflicts: &[(Manager, Path)], resource: &Resource) -> ApiError {
    let with = |((manager, operation, _), _): &(Manager, Path)| match operation.as_str() {
        "Apply" => format!("conflict with \"{manager}\""),
        _ => format!("conflict with \"{manager}\" using {}", resource.api_version()),
    };
    let describe = |conflict: &(Manager, Path)| format!("{}: {}", with(conflict), display_path(&conflict.1));
    let message = match conflicts {
        [only] => format!("Apply failed with 1 conflict: {}", describe(only)),
        all => {
            let lines: Vec<String> = all.iter().map(describe).collect();
            format!("Apply failed with {} conflicts: {}", all.len(), lines.join("\n"))
        }
    };
    let causes = conflicts.iter().map(|conflict| Cause {
        reason: "FieldManagerConflict",
        message: with(conflict),
        field: display_path(&conflict.1),
    });
    ApiError::new(409, "Conflict", message).causes(causes)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::resources::PODS;

    fn applier(manager: &str, force: bool) -> Applier {
        Applier { manager: manager.into(), force, subresource: String::new() }
    }

    fn created(manager: &str, applied: Value) -> Value {
        let mut object = applied.clone();
        applier(manager, false).record_create(&applied, &mut object, &PODS);
        object
    }

    fn pod(labels: Value, containers: Value) -> Value {
        json!({"metadata": {"name": "a", "labels": labels}, "spec": {"containers": containers}})
    }

    #[test]
    fn omitted_fields_are_removed_unless_shared() {
        let live = created(
            "m",
            pod(json!({"a": "1", "b": "2"}), json!([{"name": "x", "image": "i"}, {"name": "y", "image": "j"}])),
        );
        let other = pod(json!({"b": "2"}), json!([]));
        let live = applier("n", false).apply(&other, &live, &PODS).expect("the same value is no conflict");
        let less = pod(json!({}), json!([{"name": "y", "image": "j"}]));
        let live = applier("m", false).apply(&less, &live, &PODS).expect("no conflict");
        assert_eq!(live["metadata"]["labels"], json!({"b": "2"}));
        assert_eq!(live["spec"]["containers"], json!([{"name": "y", "image": "j"}]));
        let again = applier("m", false).apply(&less, &live, &PODS).expect("no conflict");
        assert_eq!(again, live);
    }

    #[test]
    fn fields_of_other_managers_conflict_unless_forced() {
        let live = created("m", pod(json!({"a": "1"}), json!([{"name": "x", "image": "i"}])));
        let applied = pod(json!({"a": "2"}), json!([{"name": "x", "image": "k"}]));
        let error = applier("n", false).apply(&applied, &live, &PODS).expect_err("a conflict");
        assert_eq!((error.code, error.reason), (409, "Conflict"));
        let causes = error.details["causes"].as_array().expect("causes").clone();
        assert_eq!(
            causes[0],
            json!({"reason": "FieldManagerConflict", "message": "conflict with \"m\"", "field": ".metadata.labels.a"})
        );
        assert_eq!(causes[1]["field"], ".spec.containers[name=\"x\"].image");
        let forced = applier("n", true).apply(&applied, &live, &PODS).expect("forced");
        assert_eq!(forced["metadata"]["labels"]["a"], "2");
        // The first manager no longer owns the field, so omitting it does not remove it.
        let first = applier("m", false).apply(&pod(json!({}), json!([])), &forced, &PODS).expect("no conflict");
        assert_eq!(first["metadata"]["labels"]["a"], "2");
    }

    #[test]
    fn update_takes_ownership_of_changed_fields() {
        let live = created("m", pod(json!({"a": "1"}), json!([])));
        let mut changed = live.clone();
        changed["metadata"]["labels"]["a"] = "2".into();
        applier("kubectl-edit", false).record_update(&live, &mut changed, &PODS);
        let error =
            applier("m", false).apply(&pod(json!({"a": "1"}), json!([])), &changed, &PODS).expect_err("a conflict");
        assert_eq!(
            error.message,
            "Apply failed with 1 conflict: conflict with \"kubectl-edit\" using v1: .metadata.labels.a"
        );
        let untracked = pod(json!({"a": "1"}), json!([]));
        let mut object = untracked.clone();
        object["metadata"]["labels"]["a"] = "2".into();
        applier("kubectl-edit", false).record_update(&untracked, &mut object, &PODS);
        assert!(object["metadata"]["managedFields"].is_null());
    }
}
