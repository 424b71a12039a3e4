//! The inputs of the volume controller that are kept between the reconciliations of a burst of changes.

use std::collections::BTreeMap;

use husk_api::internal::placeholder::is_placeholder;
use husk_apiserver::{Resource, Shared};
use husk_controllers::volumes::Action;
use husk_store::{Scope, Store};

use crate::state::decoded::decode;

/// Parsed objects and the state of the disk. Without them, each new claim would cost a reading of all others.
#[derive(Default)]
pub(super) struct Cache {
    /// The objects of the latest listing of each resource, by version.
    objects: BTreeMap<&'static str, BTreeMap<u64, Shared>>,
    /// The provisioned directories with their owners, or `None` if the disk must be scanned.
    pub(super) directories: Option<BTreeMap<String, Option<String>>>,
}

impl Cache {
    /// Lists the readable objects of a resource, and parses only those that have changed. The controller treats an
    /// unreadable claim or volume as lost, and therefore keeps its data.
    pub(super) fn list(&mut self, store: &Store, resource: &Resource) -> Vec<Shared> {
        let current = self.objects.entry(resource.plural).or_default();
        let previous = std::mem::take(current);

        let mut listed = Vec::new();
        for stored in store.list(Scope { resource: &resource.qualified(), namespace: None }).objects {
            let object = previous.get(&stored.version).cloned().unwrap_or_else(|| decode(&stored));
            if !is_placeholder(&object) {
                current.insert(stored.version, object.clone());
                listed.push(object);
            }
        }
        listed
    }

    /// Records the effect of a successful action on the disk.
    pub(super) fn record(&mut self, action: &Action) {
        let Some(directories) = &mut self.directories else { return };
        match action {
            Action::OwnDirectory { name, owner } => directories.insert(name.clone(), Some(owner.clone())),
            Action::DisownDirectory(name) => directories.insert(name.clone(), None),
            Action::RemoveDirectory(name) => directories.remove(name),
            Action::Create(_) | Action::Update(_) | Action::Remove(_) => None,
        };
    }
}

#[cfg(test)]
mod tests {
    use husk_apiserver::PERSISTENT_VOLUMES;
    use husk_core::Instant;
    use husk_store::{Batch, Expect, ObjectKey, Options};

    use super::*;
    use crate::state::boot::boot;

    #[test]
    fn only_changed_objects_are_parsed_again() {
        let dir = tempfile::tempdir().expect("a directory");
        let store = Store::open(&dir.path().join("state.redb"), Options::new(boot())).expect("opened").store;
        let mut cache = Cache::default();
        let [_, before, after] = [("a", 1), ("b", 1), ("b", 2)].map(|(name, generation)| {
            let body = serde_json::json!({"metadata": {"generation": generation}}).to_string();
            let key = ObjectKey::new(PERSISTENT_VOLUMES.plural, "", name);
            store.commit(Instant::ZERO, Batch::new().put(key, name, body.into(), Expect::Any)).expect("stored");
            cache.list(&store, &PERSISTENT_VOLUMES)
        });

        assert!(Shared::ptr_eq(&before[0], &after[0]));
        assert_eq!(after[1]["metadata"]["generation"], 2);
    }
}
