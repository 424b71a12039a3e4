//! A model of the API server: defaults, generations, finalizers, graceful deletion and volatile statuses.

use std::collections::BTreeMap;
use std::rc::Rc;

use husk_api::object::{Object, encode};
use husk_controllers::{Failure, Kind, Propagation, ServedKind, Target, Write, merge_patch};
use jiff::Timestamp;
use serde_json::{Value, json};

use crate::controllers_sim::volatile;

/// The served kinds, each with its `apiVersion` and resource.
const KINDS: [(&str, &str, &str); 12] = [
    ("ConfigMap", "v1", "configmaps"),
    ("ControllerRevision", "apps/v1", "controllerrevisions.apps"),
    ("CronJob", "batch/v1", "cronjobs.batch"),
    ("DaemonSet", "apps/v1", "daemonsets.apps"),
    ("Deployment", "apps/v1", "deployments.apps"),
    ("Job", "batch/v1", "jobs.batch"),
    ("Node", "v1", "nodes"),
    ("PersistentVolumeClaim", "v1", "persistentvolumeclaims"),
    ("Pod", "v1", "pods"),
    ("ReplicaSet", "apps/v1", "replicasets.apps"),
    ("ReplicationController", "v1", "replicationcontrollers"),
    ("StatefulSet", "apps/v1", "statefulsets.apps"),
];

pub(crate) fn served() -> Vec<ServedKind> {
    KINDS.map(|(name, ..)| ServedKind { kind: kind(name), is_namespaced: name != "Node", is_durable: true }).into()
}

pub(crate) fn kind(name: &str) -> Kind {
    KINDS.iter().find(|kind| kind.0 == name).map(|&(name, api_version, _)| Kind { api_version, name }).unwrap()
}

pub(crate) fn target(object: &Value) -> Target {
    Target::from_json(kind(text(&object["kind"])), object)
}

pub(crate) fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

pub(crate) fn number(value: &Value) -> i64 {
    value.as_i64().unwrap_or_default()
}

pub(crate) fn items(list: &Value) -> &[Value] {
    list.as_array().map(Vec::as_slice).unwrap_or_default()
}

/// Returns the condition of a type, or null.
pub(crate) fn condition<'a>(object: &'a Value, kind: &str) -> &'a Value {
    items(&object["status"]["conditions"]).iter().find(|condition| condition["type"] == kind).unwrap_or(&Value::Null)
}

/// An object after a write, and whether the write removed it.
pub(crate) type Change = (Rc<Value>, bool);

#[derive(Default)]
pub(crate) struct Api {
    objects: BTreeMap<(&'static str, String, String), Rc<Value>>,
    pub(crate) changes: Vec<Change>,
    pub(crate) now: Timestamp,
    /// Number of writes that reached the disk.
    pub(crate) disk_writes: usize,
    /// Whether the disk rejects all writes but those that delete objects.
    pub(crate) is_disk_full: bool,
}

impl Api {
    pub(crate) fn get(&self, target: &Target) -> Option<Rc<Value>> {
        self.objects.get(&key(target)).cloned()
    }

    pub(crate) fn all(&self) -> Vec<Rc<Value>> {
        self.objects.values().cloned().collect()
    }

    pub(crate) fn list(&self, name: &str) -> Vec<Rc<Value>> {
        let name = kind(name).name;
        let range = self.objects.range((name, String::new(), String::new())..);
        range.take_while(|(key, _)| key.0 == name).map(|(_, object)| object.clone()).collect()
    }

    /// Returns the objects of a kind whose first owner is `owner`.
    pub(crate) fn owned(&self, kind: &str, owner: &Value) -> Vec<Rc<Value>> {
        let mut objects = self.list(kind);
        objects.retain(|object| object["metadata"]["ownerReferences"][0]["uid"] == owner["metadata"]["uid"]);
        objects
    }

    /// Returns the controller of an object, which is its first owner.
    pub(crate) fn owner(&self, object: &Value) -> Option<Rc<Value>> {
        let reference = object["metadata"]["ownerReferences"].get(0)?;
        let (name, uid) = (text(&reference["name"]).into(), text(&reference["uid"]).into());
        self.current(&Target { kind: kind(text(&reference["kind"])), name, uid, ..target(object) }).ok().map(Rc::new)
    }

    pub(crate) fn perform(&mut self, write: &Write) -> Result<Rc<Value>, Failure> {
        match write {
            Write::Create { object, .. } => self.create(object.clone()),
            Write::Patch { target, patch } => self.patch(target, patch),
            Write::Status { target, status } => {
                let mut object = self.current(target)?;
                object["status"] = status.clone();
                self.store(object)
            }
            Write::Delete { target, propagation } => self.delete(target, *propagation),
        }
    }

    pub(crate) fn create(&mut self, object: Value) -> Result<Rc<Value>, Failure> {
        let mut object = husk_api::default_json(&object).unwrap();
        let (serial, now) = (self.changes.len(), self.now.to_string());
        let metadata = &mut object["metadata"];
        if metadata["name"].is_null() {
            metadata["name"] = format!("{}{serial}x", text(&metadata["generateName"])).into();
        }
        // The order of uids must not be that of creation.
        let uid = format!("{:02}-{serial}", serial * 37 % 100);
        merge_patch(metadata, &json!({"uid": uid, "generation": 1, "creationTimestamp": now}));
        let target = target(&object);
        if self.get(&target).is_some() {
            return Err(failure(true, &format!("{} {:?} already exists", target.kind.name, target.name)));
        }
        match target.kind.name {
            "Pod" if object["spec"]["containers"][0]["image"] == "forbidden" => {
                return Err(failure(false, "the image is forbidden"));
            }
            "Pod" => object["status"] = json!({"phase": "Pending"}),
            "Job" => {
                let labels = json!({"batch.kubernetes.io/controller-uid": uid});
                let spec = json!({"selector": {"matchLabels": labels}, "template": {"metadata": {"labels": labels}}});
                merge_patch(&mut object["spec"], &spec);
            }
            _ => {}
        }
        self.store(object)
    }

    pub(crate) fn patch(&mut self, target: &Target, patch: &Value) -> Result<Rc<Value>, Failure> {
        let before = self.current(target)?;
        let mut object = before.clone();
        merge_patch(&mut object, patch);
        if object["metadata"]["resourceVersion"] != before["metadata"]["resourceVersion"] {
            return Err(failure(true, "the object has been modified"));
        }
        if object["spec"] != before["spec"] {
            object = husk_api::default_json(&object).unwrap();
            object["metadata"]["generation"] = (number(&before["metadata"]["generation"]) + 1).into();
        }
        self.store(object)
    }

    pub(crate) fn delete(&mut self, target: &Target, propagation: Propagation) -> Result<Rc<Value>, Failure> {
        let mut object = self.current(target)?;
        let is_running =
            target.kind.name == "Pod" && !matches!(text(&object["status"]["phase"]), "Succeeded" | "Failed");
        let metadata = &mut object["metadata"];
        if metadata["deletionTimestamp"].is_null() {
            let grace = if is_running { 30 } else { 0 };
            let time = Timestamp::from_second(self.now.as_second() + grace).unwrap().to_string();
            merge_patch(metadata, &json!({"deletionTimestamp": time, "deletionGracePeriodSeconds": grace}));
            let finalizer = match propagation {
                Propagation::Background => None,
                Propagation::Foreground => Some("foregroundDeletion".into()),
                Propagation::Orphan => Some("orphan".into()),
            };
            metadata["finalizers"] = items(&metadata["finalizers"]).iter().cloned().chain(finalizer).collect();
        }
        self.store(object)
    }

    /// Drops the volatile statuses of workloads. Those of pods and of the node are restored before the controllers run.
    pub(crate) fn lose_volatile_state(&mut self) {
        for (key, object) in &mut self.objects {
            if !matches!(key.0, "Pod" | "Node") {
                let version = object["metadata"]["resourceVersion"].clone();
                *object = Rc::new(durable_part(object));
                Rc::make_mut(object)["metadata"]["resourceVersion"] = version;
            }
        }
    }

    fn current(&self, target: &Target) -> Result<Value, Failure> {
        let object = self.get(target).filter(|object| object["metadata"]["uid"] == target.uid);
        object.map(|object| (*object).clone()).ok_or_else(|| failure(true, "not found"))
    }

    fn store(&mut self, mut object: Value) -> Result<Rc<Value>, Failure> {
        let target = target(&object);
        let before = self.get(&target);
        if let Some(before) = before.as_ref().filter(|before| ***before == object) {
            return Ok(before.clone());
        }
        let metadata = &object["metadata"];
        let is_removed = metadata["deletionGracePeriodSeconds"] == 0 && items(&metadata["finalizers"]).is_empty();
        if before.is_none_or(|before| durable_part(&before) != durable_part(&object)) {
            if self.is_disk_full && metadata["deletionTimestamp"].is_null() {
                return Err(failure(false, "the disk is full"));
            }
            self.disk_writes += 1;
        }
        if let Some(part) = volatile::split_off(resource(&object), &mut object) {
            // Only the status is encoded, which keeps the simulation fast.
            let body = Object::from_value(&json!({"status": object["status"]}));
            object["status"] = volatile::merge(resource(&object), body, &encode(&part).into()).status().to_value();
        }
        object["metadata"]["resourceVersion"] = (self.changes.len() + 1).to_string().into();
        let object = Rc::new(object);
        self.changes.push((object.clone(), is_removed));
        if is_removed {
            self.objects.remove(&key(&target));
        } else {
            self.objects.insert(key(&target), object.clone());
        }
        Ok(object)
    }
}

fn resource(object: &Value) -> &'static str {
    KINDS.iter().find(|kind| object["kind"] == kind.0).unwrap().2
}

fn durable_part(object: &Value) -> Value {
    let mut part = object.clone();
    volatile::split_off(resource(object), &mut part);
    part["metadata"]["resourceVersion"] = Value::Null;
    part
}

fn key(target: &Target) -> (&'static str, String, String) {
    (target.kind.name, target.namespace.clone(), target.name.clone())
}

fn failure(is_conflict: bool, message: &str) -> Failure {
    Failure { is_conflict, message: message.into() }
}
