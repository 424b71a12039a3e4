//! The entries of `metadata.managedFields`.

use std::collections::BTreeMap;
use std::fmt;

use serde_json::{Value, json};

use super::set::FieldSet;
use crate::resources::{items, put};

/// Maximum number of entries with the operation `Update`.
const MAX_UPDATERS: usize = 10;
/// The manager that inherits the fields of the oldest updaters.
const ANCIENT_CHANGES: &str = "ancient-changes";
/// Maximum length of a manager's name in bytes.
pub(crate) const MAX_MANAGER_BYTES: usize = 128;

/// The identity of an entry.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Manager {
    pub(super) name: String,
    pub(super) operation: Operation,
    pub(super) subresource: String,
}

/// The kind of write through which a manager owns its fields.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Operation {
    Apply,
    /// Any other write. A manager has one such entry for each API version.
    Update(String),
}

/// The fields that one manager owns.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Entry {
    pub(super) set: FieldSet,
    pub(super) api_version: String,
    /// Time of the manager's last change, if it has made one.
    pub(super) time: Option<String>,
}

/// The owners of an object's fields. An object without any is not tracked until its next apply.
#[derive(Clone, Debug, Default)]
pub(crate) struct Owners(pub(super) BTreeMap<Manager, Entry>);

impl Owners {
    /// Parses `managedFields`. Returns `None` if an entry is malformed.
    pub(super) fn parse(entries: &Value) -> Option<Self> {
        let parse = |entry: &Value| {
            let text = |field: &str| entry[field].as_str().unwrap_or_default().to_owned();
            let api_version = entry["apiVersion"].as_str().filter(|version| !version.is_empty())?.to_owned();
            let operation = match (entry["operation"].as_str()?, entry["fieldsType"].as_str()?) {
                ("Apply", "FieldsV1") => Operation::Apply,
                ("Update", "FieldsV1") => Operation::Update(api_version.clone()),
                _ => return None,
            };
            let time = entry["time"].as_str().map(str::parse::<jiff::Timestamp>).transpose().ok()?;
            let time = time.map(|time| format!("{time:.0}"));

            let manager = Manager { name: text("manager"), operation, subresource: text("subresource") };
            let set = FieldSet::parse(&entry["fieldsV1"])?;
            let is_valid = [&manager.name, &manager.subresource].iter().all(|text| text.len() <= MAX_MANAGER_BYTES);
            is_valid.then_some((manager, Entry { set, api_version, time }))
        };
        items(entries).iter().map(parse).collect::<Option<_>>().map(Self)
    }

    /// Returns `managedFields` in upstream's order, or null if there are no owners.
    pub(super) fn into_json(self) -> Value {
        let mut encoded = Vec::new();
        for (manager, entry) in self.0 {
            let operation = if manager.operation == Operation::Apply { "Apply" } else { "Update" };
            let mut json = json!({"fieldsType": "FieldsV1", "operation": operation});
            json["apiVersion"] = entry.api_version.into();
            json["fieldsV1"] = entry.set.into_json();
            put(&mut json, "time", entry.time.into());
            for (field, text) in [("manager", manager.name), ("subresource", manager.subresource)] {
                put(&mut json, field, (!text.is_empty()).then_some(text).into());
            }
            encoded.push(json);
        }

        encoded.sort_by(|a, b| position(a).cmp(&position(b)));
        if encoded.is_empty() { Value::Null } else { encoded.into() }
    }

    /// Returns whether both have the same managers with the same fields, at whatever times.
    pub(crate) fn has_same_fields(&self, other: &Self) -> bool {
        let is_same = |(a, b): ((&Manager, &Entry), (&Manager, &Entry))| {
            a.0 == b.0 && a.1.set == b.1.set && a.1.api_version == b.1.api_version
        };
        self.0.len() == other.0.len() && self.0.iter().zip(&other.0).all(is_same)
    }

    /// Returns the fields that have an owner.
    pub(super) fn all_fields(&self) -> FieldSet {
        let mut all = FieldSet::default();
        self.0.values().for_each(|entry| all.add(entry.set.clone()));
        all
    }

    /// Drops the managers that own nothing.
    pub(super) fn drop_empty(&mut self) {
        self.0.retain(|_, entry| !entry.set.is_empty());
    }

    /// Merges the oldest updaters into one entry for each API version, until [`MAX_UPDATERS`] remain.
    pub(super) fn limit_updaters(&mut self) {
        if self.0.len() <= MAX_UPDATERS {
            return;
        }

        let updaters = self.0.iter().filter(|(manager, _)| manager.operation != Operation::Apply);
        let mut updaters: Vec<_> = updaters.map(|(manager, entry)| (entry.time.clone(), manager.clone())).collect();
        let mut excess = updaters.len().saturating_sub(MAX_UPDATERS);
        updaters.sort();

        let mut oldest = BTreeMap::new();
        for (time, manager) in updaters {
            if excess == 0 {
                break;
            }
            let first = oldest.entry(manager.operation.clone()).or_insert_with(|| manager.clone());
            if *first == manager {
                continue;
            }

            let operation = manager.operation.clone();
            let bucket = Manager { name: ANCIENT_CHANGES.into(), operation, subresource: String::new() };
            let mut merged = self.0.remove(&bucket).or_else(|| self.0.remove(first)).unwrap_or_default();
            merged.set.add(self.0.remove(&manager).unwrap_or_default().set);
            self.0.insert(bucket, Entry { time, ..merged });
            excess -= 1;
        }
    }
}

/// Returns the sort key of an encoded entry: applies come first, and then older entries.
fn position(entry: &Value) -> (bool, Option<&str>) {
    (entry["operation"] != "Apply", entry["time"].as_str())
}

impl fmt::Display for Manager {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}", self.name)?;
        if !self.subresource.is_empty() {
            write!(f, " with subresource {:?}", self.subresource)?;
        }
        match &self.operation {
            Operation::Apply => Ok(()),
            Operation::Update(version) => write!(f, " using {version}"),
        }
    }
}
