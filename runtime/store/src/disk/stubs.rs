//! Replaces large bodies by stubs, when they are loaded and when they have been written.

use std::sync::Arc;

use super::Disk;
use super::recovery::{Coverage, Reading};
use crate::bodies::Location;
use crate::cipher::DeviceKey;
use crate::contents::Row;
use crate::journal::{Journal, Placed};
use crate::key::ObjectKey;
use crate::object::Object;
use crate::rows::{LARGE_ROW, RowKey};
use crate::secrets::{Stubs, is_secret_resource};
use crate::value::Value;

/// An object that is in the journal, and the stub that can replace its body until the next snapshot.
pub(crate) type Evictable = (Arc<Object>, Arc<[u8]>);

impl Disk {
    /// Reads the large values one at a time, and turns each into a stub or keeps it in memory. Returns `false` if one
    /// is unavailable.
    pub(super) fn resolve(&self, reading: &mut Reading) -> bool {
        let Reading { found: Ok(Some(rows)), journaled, coverage, stubs, .. } = reading else { return true };
        let journal = &mut journaled.journal;

        // Files with unreadable parts are about to be moved or erased, so nothing may depend on them.
        let makes_stubs = *coverage == Coverage::Whole && journal.is_large();
        if makes_stubs && let Ok(Some(text)) = self.medium.read_key() {
            stubs.keys = DeviceKey::parse_file(&text).unwrap_or_default();
        }

        let mut replaced = Vec::new();
        for (key, value) in rows.iter_mut().filter(|(_, value)| value.inline().is_none()) {
            let Ok(bytes) = value.read() else { return false };
            if makes_stubs && self.add_stub(stubs, key, value, &bytes).is_some() {
                journal.needs_snapshot |= matches!(&*value, Value::Stored(frame, span) if frame.is_slow(span.offset));
                replaced.push(key.clone());
            } else {
                *value = Value::Inline(bytes);
            }
        }

        for key in &replaced {
            rows.remove(key);
        }
        true
    }

    fn add_stub(&self, stubs: &mut Stubs, row: &RowKey, value: &Value, bytes: &[u8]) -> Option<()> {
        let name = ObjectKey::from_bytes(row.1.as_bytes())?;
        let (key, object) = match Object::from_bytes(name.clone(), bytes) {
            Some(object) => (None, object),
            None => stubs.keys.iter().find_map(|key| Some((Some(key), key.decrypt(&name, bytes)?)))?,
        };
        let body = self.stub_for(&object)?;

        stubs.has_plain_secret |= key.is_none() && is_secret_resource(name.resource());
        stubs.uses_old_key |= key.is_some() && key != stubs.keys.first();
        self.secrets.bodies.set(&body, Location { value: value.clone(), key: key.cloned(), head: 0 });
        stubs.objects.push(Arc::new(Object { body, ..object }));
        Some(())
    }

    fn stub_for(&self, object: &Object) -> Option<Arc<[u8]>> {
        // The row must stay large in any encoding, or a later snapshot would not report its location.
        let summarize = self.summarize.filter(|_| object.body.len() >= LARGE_ROW)?;
        Some(object.to_stub(&summarize(&object.body)?))
    }

    /// Records the locations of the large rows in the journal's last frame, which ends with `rows`.
    pub(super) fn locate(&mut self, journal: &Journal, rows: &[Row], placed: Placed) {
        for (row, value) in rows.iter().rev().zip(placed.into_iter().rev()) {
            let (Row::Object(key, Some(object)), Some(value)) = (row, value) else { continue };
            let location = Location { value, key: self.secrets.key_for(key).cloned(), head: journal.head };

            if object.summary().is_some() {
                self.secrets.bodies.set(&object.body, location);
            } else if journal.is_large()
                && let Some(stub) = self.stub_for(object)
            {
                self.secrets.bodies.set(&stub, location);
                self.evictable.push((object.clone(), stub));
            }
        }
    }
}
