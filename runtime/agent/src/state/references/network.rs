//! Finds the network objects that have changed, so that the kubelet need not read the others again.

use std::collections::BTreeSet;
use std::sync::{Arc, MutexGuard, PoisonError};

use husk_apiserver::{ENDPOINT_SLICES, ENDPOINTS, NAMESPACES, NETWORK_POLICIES, Resource, SERVICES};
use husk_node::NetworkUpdate;
use husk_store::{Change, ChangeKind, Object, ObjectKey, Scope, Store};
use serde::de::DeserializeOwned;

use super::{StoredReferences, decode_listed, labels};
use crate::state::decoded::view;
use crate::state::volatile::is_derived;

/// The label that assigns an EndpointSlice to its Service.
const SERVICE_NAME: &str = "kubernetes.io/service-name";

impl StoredReferences {
    /// Returns the objects that have changed after a version, or `None` if the store no longer has those changes.
    pub(super) fn changed_since(&self, version: u64) -> Option<NetworkUpdate> {
        let changes = |resource: &Resource| changes(&self.store, &resource.qualified(), version);
        let mut update = NetworkUpdate::default();

        for change in changes(&SERVICES)?.iter().chain(&changes(&ENDPOINTS)?) {
            if change.previous.iter().chain([&change.object]).any(|object| is_from_client(object)) {
                update.services.insert(name(change));
            }
        }
        for change in changes(&NETWORK_POLICIES)? {
            update.policies.insert(name(&change));
        }
        for change in changes(&NAMESPACES)? {
            let present = self.store.object(&change.object.key);
            update.namespaces.push((change.object.key.name().to_owned(), present.as_deref().and_then(labels)));
        }

        let mut slices = self.client_slices();
        for change in changes(&ENDPOINT_SLICES)? {
            if let Some((service, entry)) = change.previous.as_deref().and_then(slice_entry) {
                slices.remove(&entry);
                update.services.insert((change.object.key.namespace().to_owned(), service));
            }
            if let Some((service, entry)) = slice_entry(&change.object).filter(|_| change.kind != ChangeKind::Deleted) {
                slices.insert(entry);
                update.services.insert((change.object.key.namespace().to_owned(), service));
            }
        }

        for (namespace, name) in &update.services {
            update.objects.services.extend(self.listed(&SERVICES, namespace, name));
            update.objects.endpoints.extend(self.listed(&ENDPOINTS, namespace, name));

            let prefix = format!("{namespace}/{name}/");
            for slice in slices.range(prefix.clone()..).map_while(|entry| entry.strip_prefix(&prefix)) {
                update.objects.endpoint_slices.extend(self.listed(&ENDPOINT_SLICES, namespace, slice));
            }
        }
        for (namespace, name) in &update.policies {
            update.objects.policies.extend(self.listed(&NETWORK_POLICIES, namespace, name));
        }
        Some(update)
    }

    /// Records the EndpointSlices that clients have written, for [`changed_since`](Self::changed_since).
    pub(super) fn index_slices(&self) {
        let mut slices = self.client_slices();
        slices.clear();
        for slice in self.stored(&ENDPOINT_SLICES) {
            slices.extend(slice_entry(&slice).map(|(_, entry)| entry));
        }
    }

    fn client_slices(&self) -> MutexGuard<'_, BTreeSet<String>> {
        self.client_slices.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn listed<T: DeserializeOwned>(&self, resource: &Resource, namespace: &str, name: &str) -> Option<T> {
        decode_listed(&*self.store.object(&ObjectKey::new(&resource.qualified(), namespace, name))?)
    }
}

/// Returns the changes of a resource after a version, or `None` if the store no longer has them.
pub(super) fn changes(store: &Store, resource: &str, version: u64) -> Option<Vec<Arc<Change>>> {
    Some(store.changes(Scope { resource, namespace: None }, version, usize::MAX).ok()?.changes)
}

/// Returns the namespace and the name of the changed object.
pub(super) fn name(change: &Change) -> (String, String) {
    (change.object.key.namespace().to_owned(), change.object.key.name().to_owned())
}

fn is_from_client(object: &Object) -> bool {
    !is_derived(object.key.resource(), view(object).labels())
}

/// Returns the Service of a client's EndpointSlice, and the slice's entry in [`StoredReferences::client_slices`].
fn slice_entry(slice: &Object) -> Option<(String, String)> {
    let service = view(slice).labels().get(SERVICE_NAME).filter(|_| is_from_client(slice))?.to_owned();
    let entry = format!("{}/{service}/{}", slice.key.namespace(), slice.key.name());
    Some((service, entry))
}

#[cfg(test)]
mod tests {
    use husk_node::References as _;
    use husk_store::{Batch, Expect, Opened, Options};
    use husk_test_support::counting::allocations;
    use serde_json::{Value, json};

    use super::*;
    use crate::state::boot::boot;

    struct Fixture {
        references: StoredReferences,
        now: husk_core::Instant,
        _dir: tempfile::TempDir,
    }

    impl Fixture {
        fn new() -> Self {
            let dir = tempfile::tempdir().expect("a directory");
            let Opened { store, now, .. } =
                Store::open(&dir.path().join("state"), Options::new(boot())).expect("a store");
            Self { references: StoredReferences::new(Arc::new(store), dir.path()), now, _dir: dir }
        }

        /// Stores an object with these labels or, with null, deletes it. Returns the version before the change.
        fn set(&self, resource: &Resource, name: &str, labels: Value) -> u64 {
            let key = ObjectKey::new(&resource.qualified(), "a", name);
            let metadata = json!({"namespace": "a", "name": name, "labels": labels});
            let body = json!({"apiVersion": resource.api_version(), "kind": resource.kind, "metadata": metadata});
            let batch = match labels {
                Value::Null => Batch::new().delete(key, Expect::Any),
                _ => Batch::new().put(key, name, body.to_string().into_bytes(), Expect::Any),
            };

            let before = self.references.network_version();
            self.references.store.commit(self.now, batch.deferred()).expect("stored");
            before
        }

        fn update(&self, version: u64) -> NetworkUpdate {
            self.references.network_update(version).expect("an update")
        }
    }

    #[test]
    fn update_reads_only_the_changed_objects() {
        let fixture = Fixture::new();
        let add = |number: usize| {
            let name = format!("n{number}");
            let resources = [&SERVICES, &ENDPOINTS, &ENDPOINT_SLICES, &NETWORK_POLICIES, &NAMESPACES];
            let [version, ..] = resources.map(|resource| fixture.set(resource, &name, json!({SERVICE_NAME: name})));

            let (count, update) = allocations(|| fixture.update(version));
            let objects = &update.objects;
            let lengths = [objects.services.len(), objects.endpoints.len(), objects.endpoint_slices.len()];
            assert_eq!((lengths, objects.policies.len(), update.namespaces.len()), ([1; 3], 1, 1));
            count
        };

        let counts = Vec::from_iter((0..50).map(add));
        assert!(counts[49] < 2 * counts[0], "{counts:?}");
    }

    #[test]
    fn slice_follows_its_label() {
        let fixture = Fixture::new();
        let changed = |version| {
            let update = fixture.update(version);
            let names = Vec::from_iter(update.services.into_iter().map(|(_, name)| name));
            (names.join(" "), update.objects.endpoint_slices.len())
        };

        fixture.set(&ENDPOINT_SLICES, "slice", json!({SERVICE_NAME: "one"}));
        fixture.references.network_objects();
        assert_eq!(changed(fixture.set(&SERVICES, "one", json!({}))), ("one".into(), 1));
        assert_eq!(
            changed(fixture.set(&ENDPOINT_SLICES, "slice", json!({SERVICE_NAME: "two"}))),
            ("one two".into(), 1)
        );
        assert_eq!(changed(fixture.set(&SERVICES, "one", Value::Null)), ("one".into(), 0));
        assert_eq!(changed(fixture.set(&ENDPOINT_SLICES, "slice", Value::Null)), ("two".into(), 0));

        let derived =
            json!({SERVICE_NAME: "one", "endpointslice.kubernetes.io/managed-by": "endpointslice-controller.k8s.io"});
        assert_eq!(changed(fixture.set(&ENDPOINT_SLICES, "slice", derived)), (String::new(), 0));
    }
}
