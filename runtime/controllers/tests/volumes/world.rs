//! A store and a disk in memory, on which the volume controller's plans are performed.

use std::collections::BTreeSet;
use std::sync::Arc;

use husk_api::storage::{self, CLAIM_PROTECTION, VOLUME_PROTECTION};
use husk_controllers::volumes::{Action, Consumer, Object, Plan, Snapshot, default_class, reconcile};
use jiff::Timestamp;
use serde_json::{Value, json};

const DELETED_AT: &str = "2030-01-02T00:00:00Z";

#[derive(Clone)]
pub(crate) struct World {
    pub(crate) state: Snapshot,
    /// Source of uids and resource versions.
    counter: u64,
}

pub(crate) fn claim(name: &str, spec: Value) -> Value {
    let base = json!({
        "accessModes": ["ReadWriteOnce"],
        "resources": {"requests": {"storage": "1Mi"}},
        "storageClassName": "husk-local",
    });
    let metadata = json!({"namespace": "default", "name": name});
    json!({"kind": "PersistentVolumeClaim", "metadata": metadata, "spec": merged(base, spec)})
}

pub(crate) fn volume(name: &str, size: &str, spec: Value) -> Value {
    let base = json!({
        "accessModes": ["ReadWriteOnce"],
        "capacity": {"storage": size},
        "hostPath": {"path": format!("/mnt/{name}")},
        "persistentVolumeReclaimPolicy": "Retain",
        "storageClassName": "manual",
    });
    json!({"kind": "PersistentVolume", "metadata": {"name": name, "labels": {"id": name}}, "spec": merged(base, spec)})
}

fn merged(mut base: Value, more: Value) -> Value {
    base.as_object_mut().expect("an object").extend(more.as_object().expect("an object").clone());
    base
}

impl World {
    pub(crate) fn new() -> Self {
        let state = Snapshot {
            classes: vec![Arc::new(default_class())],
            root: "/data/volumes".into(),
            disk_bytes: 1 << 30,
            node: Arc::new(json!({"metadata": {"name": "edge-7", "labels": {"kubernetes.io/hostname": "edge-7"}}})),
            ..Snapshot::default()
        };
        Self { state, counter: 0 }
    }

    fn list(&mut self, object: &Value) -> &mut Vec<Object> {
        if object["kind"] == "PersistentVolume" { &mut self.state.volumes } else { &mut self.state.claims }
    }

    /// Returns the claim or the volume with a name.
    pub(crate) fn get(&self, name: &str) -> Option<Object> {
        self.state.claims.iter().chain(&self.state.volumes).find(|object| object["metadata"]["name"] == name).cloned()
    }

    pub(crate) fn phase(&self, name: &str) -> String {
        self.get(name).map_or("gone".into(), |object| object["status"]["phase"].as_str().expect("a phase").into())
    }

    pub(crate) fn volume_of(&self, claim: &str) -> String {
        self.get(claim).expect("a claim")["spec"]["volumeName"].as_str().unwrap_or_default().into()
    }

    pub(crate) fn create(&mut self, mut object: Value) {
        assert!(self.get(object["metadata"]["name"].as_str().expect("a name")).is_none(), "{object} exists");
        self.counter += 1;
        let finalizer = if object["kind"] == "PersistentVolume" { VOLUME_PROTECTION } else { CLAIM_PROTECTION };
        object["metadata"]["finalizers"] = json!([finalizer]);
        object["metadata"]["uid"] = format!("u{}", self.counter).into();
        object["metadata"]["resourceVersion"] = self.counter.into();
        object["status"] = json!({"phase": "Pending"});
        self.list(&object).push(Arc::new(object));
    }

    pub(crate) fn edit(&mut self, name: &str, change: impl FnOnce(&mut Value)) {
        let mut object = (*self.get(name).expect("an object")).clone();
        change(&mut object);
        self.perform(Action::Update(object));
    }

    pub(crate) fn delete(&mut self, name: &str) {
        self.edit(name, |object| object["metadata"]["deletionTimestamp"] = DELETED_AT.into());
    }

    /// Adds a pod that was created before or after all deletions.
    pub(crate) fn add_pod(&mut self, volume: Value, phase: &str, is_old: bool) {
        let created = if is_old { "2030-01-01T00:00:00Z" } else { "2030-01-03T00:00:00Z" };
        let metadata = json!({"namespace": "default", "name": "web", "uid": "pod", "creationTimestamp": created});
        let pod = json!({"metadata": metadata, "spec": {"volumes": [volume]}, "status": {"phase": phase}});
        self.state.consumers.extend(Consumer::from_pod(&pod).map(Arc::new));
    }

    pub(crate) fn plan(&self) -> Plan {
        reconcile(&self.state, Timestamp::UNIX_EPOCH)
    }

    /// Removes an object and returns its position. Panics on a conflict, which the steps of one plan must not have.
    fn take(&mut self, object: &Value) -> usize {
        let list = self.list(object);
        let version = &object["metadata"]["resourceVersion"];
        let index = list.iter().position(|stored| stored["metadata"]["resourceVersion"] == *version);
        list.remove(index.expect("no conflict"));
        index.unwrap_or_default()
    }

    pub(crate) fn perform(&mut self, action: Action) {
        match action {
            Action::Create(object) => self.create(object),
            Action::Update(mut object) => {
                let index = self.take(&object);
                self.counter += 1;
                object["metadata"]["resourceVersion"] = self.counter.into();
                self.list(&object).insert(index, Arc::new(object));
            }
            Action::Remove(object) => drop(self.take(&object)),
            Action::OwnDirectory { name, owner } => drop(self.state.directories.insert(name, Some(owner))),
            Action::DisownDirectory(name) => drop(self.state.directories.insert(name, None)),
            Action::RemoveDirectory(name) => assert_eq!(self.state.directories.remove(&name), Some(None)),
        }
        self.assert_no_double_binding();
    }

    fn assert_no_double_binding(&self) {
        let mut seen = BTreeSet::new();
        for claim in self.state.claims.iter().filter(|claim| claim["status"]["phase"] == "Bound") {
            assert!(seen.insert(claim["spec"]["volumeName"].to_string()), "{claim} shares its volume");
        }
    }

    /// Asserts that every directory has a volume.
    pub(crate) fn assert_no_leak(&self) {
        let known: Vec<_> = self.state.volumes.iter().filter_map(|v| storage::provisioned_directory(v)).collect();
        assert!(self.state.directories.keys().all(|name| known.contains(&name.as_str())), "{:?}", self.state);
    }

    /// Performs plans until one has no steps, and returns its conditions as `REASON: MESSAGE`.
    pub(crate) fn settle(&mut self) -> Vec<String> {
        for _ in 0..20 {
            let plan = self.plan();
            if plan.steps.is_empty() {
                return plan
                    .conditions
                    .iter()
                    .map(|(_, event)| format!("{}: {}", event.reason, event.message))
                    .collect();
            }
            plan.steps.into_iter().for_each(|step| self.perform(step.action));
        }
        panic!("the controller does not settle: {:?}", self.plan());
    }

    /// Returns every state in which a power cut can leave the world, with the steps of each plan in any order.
    pub(crate) fn cuts(&self) -> Vec<Self> {
        let mut cuts = vec![self.clone()];
        for step in self.plan().steps {
            let mut next = self.clone();
            next.perform(step.action);
            cuts.extend(next.cuts());
            assert!(cuts.len() < 10_000, "the controller does not settle");
        }
        cuts
    }

    pub(crate) fn lose_store(&mut self) {
        self.state.claims.clear();
        self.state.volumes.clear();
    }
}
