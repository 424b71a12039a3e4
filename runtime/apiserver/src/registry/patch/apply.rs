//! Server-side apply: each manager submits its full desired state, and the server tracks field ownership.
//!
//! Tracking starts with the first apply. Objects that were never applied have no `managedFields`.

use std::collections::BTreeMap;

use serde_json::{Map, Value, json};

use super::fields::FieldSet;
use super::lists::Lists;
use super::strategic;
use crate::metadata::{now, remove_metadata};
use crate::resource::Resource;
use crate::resources::apply_lists;
use crate::status::{ApiError, Cause, MAX_CAUSES};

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
    pub(crate) fn apply(&self, applied: &Value, mut object: Value, resource: &Resource) -> Result<Value, ApiError> {
        let mut managed = Managed::from_object(&object);
        remove_metadata(&mut object, &["managedFields"]);
        let before = managed.0.remove(&self.key("Apply")).unwrap_or_default();
        let set = FieldSet::from_object(applied, Lists(apply_lists(resource)));

        let conflicts = managed.extract(&set.differing(applied, &object));
        if !conflicts.is_empty() && !self.force {
            return Err(conflict_error(&conflicts, resource));
        }
        strategic::apply(applied, &mut object, apply_lists(resource))?;

        if set == before.set {
            // Only defaulting shows whether a value changes, so the time is left to `record_change`.
            managed.0.insert(self.key("Apply"), Owned { version: resource.api_version(), ..before });
        } else {
            managed.0.insert(self.key("Apply"), Owned::new(set, resource));
            before.set.remove_from(&mut object, &managed.all_fields());
        }
        managed.write(&mut object);
        Ok(object)
    }

    /// Sets the time of this manager's entry, after an apply has changed the object.
    pub(crate) fn record_change(&self, object: &mut Value) {
        let key = self.key("Apply");
        let entries = object.pointer_mut("/metadata/managedFields").and_then(Value::as_array_mut);
        if let Some(entry) = entries.into_iter().flatten().find(|entry| manager_of(entry) == key) {
            entry["time"] = now().to_string().into();
        }
    }

    /// Records the field ownership of a new object.
    pub(crate) fn record_create(&self, applied: &Value, object: &mut Value, resource: &Resource) {
        let set = FieldSet::from_object(applied, Lists(apply_lists(resource)));
        Managed([(self.key("Apply"), Owned::new(set, resource))].into()).write(object);
    }

    /// Records a write other than an apply. The writer becomes the owner of the changed fields.
    pub(crate) fn record_update(&self, current: &Value, object: &mut Value, resource: &Resource) {
        let mut managed = Managed::from_object(current);
        if managed.0.is_empty() {
            return;
        }
        let key = self.key("Update");
        let before = managed.0.get(&key).cloned().unwrap_or_default();

        let lists = Lists(apply_lists(resource));
        let mut added = FieldSet::from_object(object, lists);
        let existing = added.extract(&FieldSet::from_object(current, lists));
        let changed = FieldSet::union(vec![added, existing.differing(current, object)]);
        managed.extract(&changed);
        managed.extract(&managed.all_fields().missing_in(object));

        if !changed.is_empty() {
            let set = FieldSet::union(vec![managed.0.remove(&key).unwrap_or_default().set, changed]);
            // A new time would turn each change of a status that is kept in memory into a write to flash.
            let keeps_time = self.subresource == "status" && set == before.set;
            managed.0.insert(key, if keeps_time { before } else { Owned::new(set, resource) });
        }
        managed.write(object);
    }
}

/// Returns the manager of an entry of `managedFields`.
fn manager_of(entry: &Value) -> Manager {
    ["manager", "operation", "subresource"].map(|field| entry[field].as_str().unwrap_or_default().to_owned()).into()
}

/// The fields owned by one manager.
#[derive(Clone, Debug, Default)]
struct Owned {
    set: FieldSet,
    version: String,
    time: String,
}

impl Owned {
    fn new(set: FieldSet, resource: &Resource) -> Self {
        Self { set, version: resource.api_version(), time: now().to_string() }
    }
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
            (manager_of(entry), owned)
        };
        Self(entries.map(read).collect())
    }

    /// Returns the fields that have an owner.
    fn all_fields(&self) -> FieldSet {
        FieldSet::union(self.0.values().map(|owned| owned.set.clone()).collect())
    }

    /// Removes fields from all managers. Returns the managers that owned some, each with those fields.
    fn extract(&mut self, fields: &FieldSet) -> Vec<(Manager, FieldSet)> {
        let extracted = self.0.iter_mut().map(|(manager, owned)| (manager.clone(), owned.set.extract(fields)));
        extracted.filter(|(_, set)| !set.is_empty()).collect()
    }

    fn write(self, object: &mut Value) {
        let entries: Vec<Value> = self
            .0
            .into_iter()
            .filter(|(_, owned)| !owned.set.is_empty())
            .map(|((manager, operation, subresource), owned)| {
                let mut entry = json!({
                    "manager": manager,
                    "operation": operation,
                    "apiVersion": owned.version,
                    "time": owned.time,
                    "fieldsType": "FieldsV1",
                });
                entry["fieldsV1"] = owned.set.to_json();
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

fn conflict_error(conflicts: &[(Manager, FieldSet)], resource: &Resource) -> ApiError {
    let mut causes = Vec::new();
    for ((manager, operation, _), fields) in conflicts {
        let message = match operation.as_str() {
            "Apply" => format!("conflict with \"{manager}\""),
            _ => format!("conflict with \"{manager}\" using {}", resource.api_version()),
        };
        let cause = |field| Cause { reason: "FieldManagerConflict", message: message.clone(), field };
        causes.extend(fields.display(MAX_CAUSES - causes.len()).into_iter().map(cause));
    }

    let count: usize = conflicts.iter().map(|(_, fields)| fields.len()).sum();
    let noun = if count == 1 { "conflict" } else { "conflicts" };
    let lines: Vec<String> = causes.iter().map(|cause| format!("{}: {}", cause.message, cause.field)).collect();
    let message = format!("Apply failed with {count} {noun}: {}", lines.join("\n"));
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
        let live = applier("n", false).apply(&other, live, &PODS).expect("the same value is no conflict");
        let less = pod(json!({}), json!([{"name": "y", "image": "j"}]));
        let live = applier("m", false).apply(&less, live, &PODS).expect("no conflict");
        assert_eq!(live["metadata"]["labels"], json!({"b": "2"}));
        assert_eq!(live["spec"]["containers"], json!([{"name": "y", "image": "j"}]));
        let again = applier("m", false).apply(&less, live.clone(), &PODS).expect("no conflict");
        assert_eq!(again, live);
    }

    #[test]
    fn fields_of_other_managers_conflict_unless_forced() {
        let live = created("m", pod(json!({"a": "1"}), json!([{"name": "x", "image": "i"}])));
        let applied = pod(json!({"a": "2"}), json!([{"name": "x", "image": "k"}]));
        let error = applier("n", false).apply(&applied, live.clone(), &PODS).expect_err("a conflict");
        assert_eq!((error.code, error.reason), (409, "Conflict"));
        let causes = error.details["causes"].as_array().expect("causes").clone();
        assert_eq!(
            causes[0],
            json!({"reason": "FieldManagerConflict", "message": "conflict with \"m\"", "field": ".metadata.labels.a"})
        );
        assert_eq!(causes[1]["field"], ".spec.containers[name=\"x\"].image");
        let forced = applier("n", true).apply(&applied, live, &PODS).expect("forced");
        assert_eq!(forced["metadata"]["labels"]["a"], "2");
        // The first manager no longer owns the field, so omitting it does not remove it.
        let first = applier("m", false).apply(&pod(json!({}), json!([])), forced, &PODS).expect("no conflict");
        assert_eq!(first["metadata"]["labels"]["a"], "2");
    }

    #[test]
    fn update_takes_ownership_of_changed_fields() {
        let live = created("m", pod(json!({"a": "1"}), json!([])));
        let mut changed = live.clone();
        changed["metadata"]["labels"]["a"] = "2".into();
        applier("kubectl-edit", false).record_update(&live, &mut changed, &PODS);
        let error =
            applier("m", false).apply(&pod(json!({"a": "1"}), json!([])), changed, &PODS).expect_err("a conflict");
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
