//! The decoded rows of a store.

use std::sync::Arc;

use crate::cipher::ENCRYPTED_VERSION;
use crate::key::ObjectKey;
use crate::object::Object;
use crate::rows::{RowKey, Rows, Table, to_number};
use crate::value::Value;

/// A row to write, or to delete if the value is `None`.
#[derive(Clone, Debug)]
pub(crate) enum Row {
    Object(ObjectKey, Option<Arc<Object>>),
    Record(Arc<str>, Option<Arc<[u8]>>),
    Fact(Arc<str>, Option<Arc<[u8]>>),
}

impl Row {
    /// Returns the pod's UID if this row is a pod record.
    pub(crate) fn record(&self) -> Option<Arc<str>> {
        match self {
            Self::Record(uid, _) => Some(uid.clone()),
            Self::Object(..) | Self::Fact(..) => None,
        }
    }
}

/// The contents loaded from disk.
#[derive(Debug, Default)]
pub(crate) struct Loaded {
    /// Whether most of the file is unused.
    pub(crate) is_sparse: bool,
    /// Describes the objects that cannot be decoded.
    pub(crate) unreadable: Vec<String>,
    pub(crate) objects: Vec<Arc<Object>>,
    /// The stored bytes of the objects that are still encrypted.
    pub(crate) encrypted: Vec<(ObjectKey, Vec<u8>)>,
    pub(crate) records: Vec<(Arc<str>, Arc<[u8]>)>,
    pub(crate) facts: Vec<(Arc<str>, Arc<[u8]>)>,
}

impl Loaded {
    /// Decodes rows, whose values must be in memory.
    pub(crate) fn new(rows: Rows) -> Self {
        let mut loaded = Self::default();
        for (RowKey(table, name), value) in rows {
            let Value::Inline(value) = value else {
                loaded.unreadable.push(format!("its row {name:?} was not read"));
                continue;
            };

            match table {
                Table::Facts => loaded.facts.push((name.into(), value.into())),
                Table::Records => loaded.records.push((name.into(), value.into())),
                Table::Objects => {
                    if loaded.add_object(&name, value).is_none() {
                        loaded.unreadable.push(format!("its object {} is unreadable", name.replace('\0', "/")));
                    }
                }
            }
        }
        loaded
    }

    fn add_object(&mut self, name: &str, value: Vec<u8>) -> Option<()> {
        let key = ObjectKey::from_bytes(name.as_bytes())?;
        match value.first() {
            Some(&ENCRYPTED_VERSION) => self.encrypted.push((key, value)),
            _ => self.objects.push(Arc::new(Object::from_bytes(key, &value)?)),
        }
        Some(())
    }

    pub(crate) fn fact(&self, name: &str) -> Option<&[u8]> {
        self.facts.iter().find(|(fact, _)| &**fact == name).map(|(_, value)| &**value)
    }

    pub(crate) fn number(&self, name: &str) -> Option<u64> {
        to_number(self.fact(name)?)
    }
}

/// The durable contents of a store at one moment, with decrypted Secrets.
#[derive(Debug, Default)]
pub struct Contents {
    /// The API objects, some of which may be [stubs](Object::summary).
    pub objects: Vec<Arc<Object>>,
    /// The pod records by UID.
    pub records: Vec<(Arc<str>, Arc<[u8]>)>,
    /// The facts by name, except the store's own.
    pub facts: Vec<(Arc<str>, Arc<[u8]>)>,
}

impl Contents {
    pub(crate) fn push(&mut self, row: Row) {
        match row {
            Row::Object(_, Some(object)) => self.objects.push(object),
            Row::Record(uid, Some(record)) => self.records.push((uid, record)),
            Row::Fact(name, Some(value)) if !name.starts_with("store.") => self.facts.push((name, value)),
            _ => {}
        }
    }
}
