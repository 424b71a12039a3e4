//! The inputs of the volume controller that are kept between the reconciliations of a burst of changes.

use std::collections::BTreeMap;

use husk_apiserver::{Objects, Resource, Shared, StorageError};
use husk_controllers::volumes::Action;
use husk_util::SmallMap;

/// Parsed objects and the state of the disk. Without them, each new claim would cost a reading of all others.
#[derive(Default)]
pub(super) struct Cache {
    /// The objects of the latest listing of each resource, by version.
    objects: SmallMap<&'static str, SmallMap<u64, Shared>>,
    /// The provisioned directories with their owners, or `None` if the disk must be scanned.
    pub(super) directories: Option<BTreeMap<String, Option<String>>>,
}

impl Cache {
    /// Lists the intact objects of a resource, and parses only those that have changed. The controller treats a
    /// damaged claim or volume as lost, and therefore keeps its data.
    pub(super) async fn list(&mut self, objects: &Objects, resource: &Resource) -> Result<Vec<Shared>, StorageError> {
        let snapshot = objects.snapshot(&resource.scope(None)).await?;
        let current = self.objects.get_or_insert_with(resource.plural, SmallMap::default);
        let previous = std::mem::take(current);

        let mut listed = Vec::new();
        for stored in snapshot {
            let stored = stored?;
            if !stored.is_placeholder() {
                let object = previous.get(&stored.revision()).cloned().unwrap_or_else(|| stored.to_value().into());
                current.insert(stored.revision(), object.clone());
                listed.push(object);
            }
        }
        Ok(listed)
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
    use std::sync::Arc;

    use husk_apiserver::{Memory, PERSISTENT_VOLUMES};
    use serde_json::{Value, json};

    use super::*;

    #[tokio::test]
    async fn only_changed_objects_are_parsed_again() {
        let objects = Objects::new(Arc::new(Memory::default()));
        for name in ["a", "b"] {
            let volume = json!({"metadata": {"name": name, "generation": 1}});
            objects.insert(&PERSISTENT_VOLUMES.key("", name), volume).await.expect("stored");
        }
        let mut cache = Cache::default();
        let before = cache.list(&objects, &PERSISTENT_VOLUMES).await.expect("listed");

        let mut change = |volume: &mut Value| {
            volume["metadata"]["generation"] = 2.into();
            true
        };
        objects.modify(&PERSISTENT_VOLUMES.key("", "b"), &mut change).await.expect("stored");
        let after = cache.list(&objects, &PERSISTENT_VOLUMES).await.expect("listed");

        assert!(Shared::ptr_eq(&before[0], &after[0]));
        assert_eq!(after[1]["metadata"]["generation"], 2);
    }
}
