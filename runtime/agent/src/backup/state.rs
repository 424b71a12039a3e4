//! Copies the contents of the store into a backup, and back.

use std::collections::HashSet;

use husk_apiserver::{NODES, PODS};
use husk_core::record::PodRecord;
use husk_store::internal::contents;
use husk_store::{Batch, Expect, ObjectKey, Store};
use serde_json::Value;

use crate::backup_format::state::{SavedObject, State};
use crate::state::renamed_node::replace_references;
use crate::status::pod_object::is_mirror_pod;

impl State {
    pub(super) fn capture(store: &Store) -> Self {
        let contents = contents(store);
        let objects = contents.objects.iter().map(|object| SavedObject {
            resource: object.key.resource().into(),
            namespace: object.key.namespace().into(),
            name: object.key.name().into(),
            uid: object.uid.clone(),
            body: object.body.clone(),
        });

        let mut facts = contents.facts;
        facts.retain(|(name, _)| !name.starts_with("journal."));
        Self { objects: objects.collect(), records: contents.records, facts, attachments: Vec::new() }
    }

    /// Moves the objects to a node with another name. Static pods are dropped, because their UIDs depend on it.
    pub(super) fn rename_node(&mut self, old: &str, new: &str) {
        self.objects.retain(|saved| saved.resource != NODES.plural || saved.name == old);
        self.objects.retain_mut(|saved| {
            let Ok(mut object @ Value::Object(_)) = serde_json::from_slice(&saved.body) else { return true };
            replace_references(&mut object, old, new);
            if let Some(name) = object.pointer_mut("/metadata/name").filter(|_| saved.resource == NODES.plural) {
                *name = new.into();
                new.clone_into(&mut saved.name);
            }
            saved.body = object.to_string().into_bytes().into();
            saved.resource != PODS.plural || !is_mirror_pod(&object)
        });
        self.records.retain(|(_, record)| PodRecord::from_bytes(record).is_ok_and(|record| !record.meta().is_static));
    }

    /// Returns the batch that replaces the contents of a store by these.
    pub(super) fn into_batch(self, store: &Store) -> Batch {
        let current = contents(store);
        let key = |saved: &SavedObject| ObjectKey::new(&saved.resource, &saved.namespace, &saved.name);
        let kept: HashSet<ObjectKey> = self.objects.iter().map(key).collect();
        let surplus = current.objects.iter().filter(|object| !kept.contains(&object.key));

        let batch = surplus.fold(Batch::new(), |batch, object| batch.delete(object.key.clone(), Expect::Any));
        let batch = current.records.iter().fold(batch, |batch, (uid, _)| batch.forget(uid));
        let batch = current.facts.iter().fold(batch, |batch, (name, _)| batch.drop_fact(name));

        let batch =
            self.objects.iter().fold(batch, |batch, it| batch.put(key(it), &it.uid, it.body.to_vec(), Expect::Any));
        let batch = self.records.iter().fold(batch, |batch, (uid, record)| batch.record(uid, record.to_vec()));
        self.facts.iter().fold(batch, |batch, (name, value)| batch.fact(name, value.to_vec()))
    }
}
