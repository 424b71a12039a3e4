//! Copies the contents of the store into a backup, and back.

use std::collections::HashSet;
use std::io::{self, Write};
use std::sync::{Arc, Weak};

use husk_apiserver::{NODES, PODS};
use husk_core::record::PodRecord;
use husk_store::{Batch, Contents, Expect, Object, ObjectKey, ReadFailure, Store};
use serde_json::Value;

use super::retry::Retries;
use super::writer::Writer;
use crate::backup_format::state::{Attachments, SavedObject, State, encode};
use crate::pod_object::is_mirror_pod;
use crate::state::renamed_node::replace_references;

/// The contents of a store at one moment. Large bodies stay on disk until they are written.
pub(super) struct Capture {
    /// A slow client must not keep the store from closing.
    store: Weak<Store>,
    contents: Contents,
    pub(super) attachments: Attachments,
}

impl Capture {
    /// Records the objects whose bodies cannot be read as missing, and leaves them out.
    pub(super) fn new(writer: &mut Writer<'_>, store: &Arc<Store>, node: &str) -> Self {
        let mut contents = store.contents();
        contents.facts.retain(|(name, _)| !name.starts_with("journal."));
        contents.objects.retain(|object| {
            let Err(error) = load(store, object, &mut writer.retries) else { return true };
            writer.missing.push(format!("{} of node {node}, which cannot be read: {error}", object.key));
            false
        });
        Self { store: Arc::downgrade(store), contents, attachments: Vec::new() }
    }

    pub(super) fn objects(&self) -> usize {
        self.contents.objects.len()
    }

    /// Returns the number of bytes that [`write`](Self::write) produces.
    pub(super) fn size(&self) -> io::Result<u64> {
        let mut size = (encode(&self.objects())?.len() + self.tail()?.len()) as u64;
        for object in &self.contents.objects {
            size += (prefix(object)?.len() + object.body_len()) as u64;
        }
        Ok(size)
    }

    /// Writes the encoding of a [`State`], one object at a time.
    pub(super) fn write(&self, output: &mut dyn Write) -> io::Result<()> {
        let mut retries = Retries::default();
        output.write_all(&encode(&self.objects())?)?;
        for object in &self.contents.objects {
            let store = self.store.upgrade().ok_or_else(|| io::Error::other("the agent is shutting down"))?;
            let whole = load(&store, object, &mut retries)?;
            drop(store);

            output.write_all(&prefix(object)?)?;
            output.write_all(&whole.body)?;
        }
        output.write_all(&self.tail()?)
    }

    fn tail(&self) -> io::Result<Vec<u8>> {
        encode(&(&self.contents.records, &self.contents.facts, &self.attachments))
    }
}

/// Returns the encoding of a [`SavedObject`] up to the bytes of its body.
fn prefix(object: &Object) -> io::Result<Vec<u8>> {
    let key = &object.key;
    encode(&(key.resource(), key.namespace(), key.name(), &*object.uid, object.body_len()))
}

fn load(store: &Store, object: &Arc<Object>, retries: &mut Retries) -> io::Result<Arc<Object>> {
    retries.run(|| {
        store.load(object).map_err(|error| match error.cause {
            ReadFailure::Unreadable(error) => error,
            cause => io::Error::other(cause),
        })
    })
}

impl State {
    /// Moves the objects to a node with another name. Static pods are dropped, because their UIDs depend on it.
    pub(super) fn rename_node(&mut self, old: &str, new: &str) {
        self.objects.retain(|saved| saved.resource != NODES.plural || saved.name == old);
        self.objects.retain_mut(|saved| {
            let Ok(mut object @ Value::Object(_)) = serde_json::from_slice(&saved.body) else { return true };
            if saved.resource == PODS.plural && is_mirror_pod(&object) {
                crate::state::host_paths::keep_dropped_pod(&mut self.facts, &saved.uid, &saved.body);
            }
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
        let current = store.contents();
        let key = |saved: &SavedObject| ObjectKey::new(&saved.resource, &saved.namespace, &saved.name);
        let kept: HashSet<ObjectKey> = self.objects.iter().map(key).collect();
        let surplus = current.objects.iter().filter(|object| !kept.contains(&object.key));

        let batch = surplus.fold(Batch::new(), |batch, object| batch.delete(object.key.clone(), Expect::Any));
        let batch = current.records.iter().fold(batch, |batch, (uid, _)| batch.forget(uid));
        let batch = current.facts.iter().fold(batch, |batch, (name, _)| batch.drop_fact(name));

        let batch = self
            .objects
            .into_iter()
            .fold(batch, |batch, it| batch.put(key(&it), &it.uid, it.body.to_vec(), Expect::Any));
        let batch = self.records.iter().fold(batch, |batch, (uid, record)| batch.record(uid, record.to_vec()));
        self.facts.iter().fold(batch, |batch, (name, value)| batch.fact(name, value.to_vec()))
    }
}
