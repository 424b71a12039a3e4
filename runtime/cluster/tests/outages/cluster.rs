//! A model of the API server's storage, with one namespace and one node.

use std::collections::BTreeMap;

use bytes::Bytes;
use serde_json::{Value, json};
use tokio::sync::mpsc::{Sender, WeakSender};

/// Seconds without a renewal of the lease after which the Node and its pods are marked as not ready.
const GRACE_SECONDS: u64 = 50;

/// A resource and a name. In a selector, an empty name matches all objects.
pub(crate) type Key = (String, String);

#[derive(Default)]
pub(crate) struct Cluster {
    objects: BTreeMap<Key, Value>,
    /// The watch event of each revision.
    history: Vec<(Key, Bytes)>,
    /// The revision before which no watch can start.
    compacted: usize,
    watches: Vec<(Key, WeakSender<Bytes>)>,
    /// The time of the lease's last renewal, or `None` while the node counts as unreachable.
    pub(crate) renewed: Option<u64>,
    /// The number of requests that admission or a missing role has refused.
    pub(crate) refusals: usize,
    /// The number of patches of each resource.
    pub(crate) patches: BTreeMap<String, usize>,
}

impl Cluster {
    pub(crate) fn revision(&self) -> usize {
        self.history.len()
    }

    pub(crate) fn list(&self, resource: &str, name: &str) -> Vec<&Value> {
        let selector = (resource.into(), name.into());
        self.objects.iter().filter(|(key, _)| matches(&selector, key)).map(|(_, object)| object).collect()
    }

    pub(crate) fn get(&self, resource: &str, name: &str) -> Option<&Value> {
        self.objects.get(&(resource.into(), name.into()))
    }

    /// Stores an object, unless its name is in use.
    pub(crate) fn create(&mut self, resource: &str, mut object: Value) -> Option<&Value> {
        let key = (resource.into(), name_of(&object).into());
        if self.objects.contains_key(&key) {
            return None;
        }
        object["metadata"]["uid"] = format!("uid-{}", self.revision()).into();
        self.publish("ADDED", &key, &mut object);
        Some(self.objects.entry(key).or_insert(object))
    }

    pub(crate) fn patch(&mut self, resource: &str, name: &str, patch: Value) -> Option<&Value> {
        let (key, mut object) = self.objects.remove_entry(&(resource.into(), name.into()))?;
        merge(&mut object, patch);
        *self.patches.entry(resource.into()).or_default() += 1;
        // Like a server without that feature.
        if let Some(Value::Object(status)) = object.get_mut("status") {
            status.remove("declaredFeatures");
        }
        // No client watches the lease, which changes most often.
        if resource != "leases" {
            self.publish("MODIFIED", &key, &mut object);
        }
        Some(self.objects.entry(key).or_insert(object))
    }

    pub(crate) fn delete(&mut self, resource: &str, name: &str) -> Option<Value> {
        let (key, mut object) = self.objects.remove_entry(&(resource.into(), name.into()))?;
        self.publish("DELETED", &key, &mut object);
        Some(object)
    }

    /// Sends the events after the revision `since`, until `events` is dropped.
    pub(crate) fn watch(&mut self, selector: Key, since: usize, events: &Sender<Bytes>) {
        let events = events.downgrade();
        if since < self.compacted {
            return send(&events, gone());
        }
        for (_, event) in self.history[since..].iter().filter(|(key, _)| matches(&selector, key)) {
            send(&events, event.clone());
        }
        self.watches.push((selector, events));
    }

    pub(crate) fn compact(&mut self) {
        self.compacted = self.revision();
        self.watches.drain(..).for_each(|(_, events)| send(&events, gone()));
    }

    /// Stops the events of all watches without ending them.
    pub(crate) fn silence_watches(&mut self) {
        self.watches.clear();
    }

    /// Acts as the node lifecycle controller.
    pub(crate) fn monitor_node(&mut self, now: u64) {
        if self.renewed.take_if(|renewed| *renewed + GRACE_SECONDS < now).is_none() {
            return;
        }
        let ready = |status| json!({"status": {"conditions": [{"type": "Ready", "status": status}]}});
        self.patch("nodes", "edge", ready("Unknown"));
        for name in self.pod_names() {
            self.patch("pods", &name, ready("False"));
        }
    }

    pub(crate) fn pod_names(&self) -> Vec<String> {
        self.list("pods", "").into_iter().map(|pod| name_of(pod).into()).collect()
    }

    fn publish(&mut self, kind: &str, key: &Key, object: &mut Value) {
        object["metadata"]["resourceVersion"] = (self.revision() + 1).to_string().into();
        let event = Bytes::from(format!("{{\"type\":\"{kind}\",\"object\":{object}}}\n"));
        for (_, events) in self.watches.iter().filter(|(selector, _)| matches(selector, key)) {
            send(events, event.clone());
        }
        self.history.push((key.clone(), event));
    }
}

pub(crate) fn name_of(object: &Value) -> &str {
    object["metadata"]["name"].as_str().expect("a name")
}

fn matches(selector: &Key, key: &Key) -> bool {
    selector.0 == key.0 && (selector.1.is_empty() || selector.1 == key.1)
}

fn gone() -> Bytes {
    "{\"type\":\"ERROR\",\"object\":{\"kind\":\"Status\",\"code\":410}}\n".into()
}

fn send(events: &WeakSender<Bytes>, event: Bytes) {
    if let Some(events) = events.upgrade().filter(|events| !events.is_closed()) {
        events.try_send(event).expect("room in the watch's queue");
    }
}

/// Applies a strategic merge patch in which only conditions are merged by key.
fn merge(target: &mut Value, patch: Value) {
    match patch {
        Value::Object(fields) => {
            for (name, value) in fields {
                match (&mut target[&name], value) {
                    (Value::Array(known), Value::Array(new)) if name == "conditions" => {
                        known.retain(|old| new.iter().all(|new| new["type"] != old["type"]));
                        known.extend(without_directives(new));
                    }
                    (field, value) => merge(field, value),
                }
            }
        }
        Value::Array(items) => *target = without_directives(items).collect(),
        value => *target = value,
    }
}

fn without_directives(items: Vec<Value>) -> impl Iterator<Item = Value> {
    items.into_iter().filter(|item| item["$patch"].is_null())
}
