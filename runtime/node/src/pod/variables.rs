//! Detects that the ConfigMaps and Secrets of a running container no longer have the values with which it has started.
//!
//! The digests of the values stay in memory.

use std::hash::{DefaultHasher, Hash as _, Hasher as _};

use husk_api::{EnvOrigin, EnvSources, env_origins, visit_env_values};
use k8s_openapi::api::core::v1::Container;

use crate::findings::ObjectName;

/// The objects from which a container's variables are resolved.
#[derive(Clone, Debug, Default)]
pub(crate) struct Variables(Vec<Source>);

#[derive(Clone, Debug)]
struct Source {
    object: ObjectName,
    is_required: bool,
    /// The object's revision at the last reading.
    revision: Revision,
    /// The digest of the values that the container has from this object.
    started: u64,
    /// The digest of those that it would get now.
    current: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Revision {
    Missing,
    Unreadable,
    Read(u64),
}

/// A function that returns the revision of an object, if that exists.
pub(crate) type Revisions<'a> = &'a dyn Fn(&ObjectName) -> Option<u64>;

impl Variables {
    /// Notes the present revisions of a container's objects. Reads no data.
    pub(crate) fn new(container: &Container, revisions: Revisions<'_>) -> Self {
        let mut variables = Self::default();
        for origin in env_origins(container) {
            if let Some(source) = variables.source_mut(origin) {
                source.is_required |= !origin.is_optional;
                continue;
            }

            let object = ObjectName { resource: origin.resource, name: origin.name.into() };
            let revision = Revision::new(revisions(&object));
            variables.0.push(Source { object, is_required: !origin.is_optional, revision, started: 0, current: 0 });
        }
        variables
    }

    /// Records the present values as those with which the container starts.
    pub(crate) fn start(&mut self, container: &Container, sources: &dyn EnvSources) {
        self.read_values(container, sources);
        self.0.iter_mut().for_each(|source| source.started = source.current);
    }

    /// Returns whether an object has changed in any way since it was read. Reads no data.
    pub(crate) fn needs_reading(&self, revisions: Revisions<'_>) -> bool {
        self.0.iter().any(|source| source.revision != Revision::new(revisions(&source.object)))
    }

    /// Reads the objects again, which may block.
    pub(crate) fn update(&mut self, container: &Container, sources: &dyn EnvSources, revisions: Revisions<'_>) {
        let before = self.0.clone();
        self.0.iter_mut().for_each(|source| source.revision = Revision::new(revisions(&source.object)));
        self.read_values(container, sources);

        for (source, before) in self.0.iter_mut().zip(before) {
            let ObjectName { resource, name } = &source.object;
            let exists = match *resource {
                "secrets" => sources.secret(name).is_some(),
                _ => sources.config_map(name).is_some(),
            };

            if !exists && sources.read_error(resource, name).is_some() {
                source.revision = Revision::Unreadable;
                source.current = before.current;
            } else if !exists && source.is_required {
                // There are no newer values, and a restart would fail.
                source.current = source.started;
            }
        }
    }

    /// Returns the objects whose values have changed since the start.
    pub(crate) fn outdated(&self) -> impl Iterator<Item = &ObjectName> {
        // The digests are sums, so a value that has only moved to another object makes no difference.
        let difference = self.0.iter().fold(0, |sum: u64, it| sum.wrapping_add(it.current).wrapping_sub(it.started));
        self.0.iter().filter(move |source| difference != 0 && source.current != source.started).map(|it| &it.object)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    fn read_values(&mut self, container: &Container, sources: &dyn EnvSources) {
        if self.is_empty() {
            return;
        }

        self.0.iter_mut().for_each(|source| source.current = 0);
        visit_env_values(container, sources, &mut |origin, variable, value| {
            let mut hasher = DefaultHasher::new();
            (variable, value).hash(&mut hasher);

            if let Some(source) = self.source_mut(origin) {
                source.current = source.current.wrapping_add(hasher.finish());
            }
        });
    }

    fn source_mut(&mut self, origin: EnvOrigin<'_>) -> Option<&mut Source> {
        self.0.iter_mut().find(|source| source.object.resource == origin.resource && source.object.name == origin.name)
    }
}

impl Revision {
    fn new(revision: Option<u64>) -> Self {
        revision.map_or(Self::Missing, Self::Read)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use husk_core::spec::ResourceList;
    use k8s_openapi::api::core::v1::{ConfigMap, Secret, Service};
    use serde_json::{Value, json};

    use super::*;

    /// The data of ConfigMaps by name. An object whose data is not a map cannot be read.
    struct Maps(Value);

    impl EnvSources for Maps {
        fn config_map(&self, name: &str) -> Option<Arc<ConfigMap>> {
            serde_json::from_value(json!({"data": self.0.get(name)?})).ok().map(Arc::new)
        }

        fn secret(&self, _: &str) -> Option<Arc<Secret>> {
            None
        }

        fn read_error(&self, _: &str, name: &str) -> Option<String> {
            self.0[name].as_str().map(str::to_owned)
        }

        fn file(&self, _: &str, _: &str) -> Option<String> {
            None
        }

        fn services(&self) -> Arc<[Service]> {
            Arc::default()
        }

        fn allocatable(&self) -> &ResourceList {
            ().allocatable()
        }
    }

    fn container() -> Container {
        let key = |key: &str| json!({"configMapKeyRef": {"name": "keys", "key": key, "optional": key == "later"}});
        let container = json!({
            "name": "c",
            "envFrom": [{"configMapRef": {"name": "all"}}, {"configMapRef": {"name": "extra", "optional": true}}],
            "env": [
                {"name": "USED", "valueFrom": key("used")}, {"name": "LATER", "valueFrom": key("later")},
                {"name": "FIXED", "value": "1"}, {"name": "COPIED", "value": "$(COPIED)/path"},
            ],
        });
        serde_json::from_value(container).expect("a container")
    }

    fn maps() -> Maps {
        let all = json!({"A": "1", "FIXED": "1", "COPIED": "1", "HIDDEN": "1"});
        Maps(json!({"all": all, "extra": {"HIDDEN": "2"}, "keys": {"used": "1", "unused": "1"}}))
    }

    fn started() -> Variables {
        let mut variables = Variables::new(&container(), &|_| Some(1));
        variables.start(&container(), &maps());
        variables
    }

    /// Reads the original objects with a merge patch, and returns the names of the outdated ones.
    fn update(variables: &mut Variables, patch: &Value) -> String {
        fn merge(target: &mut Value, patch: &Value) {
            for (key, value) in patch.as_object().expect("a map") {
                match value {
                    Value::Null => drop(target.as_object_mut().expect("a map").remove(key)),
                    Value::Object(_) => merge(&mut target[key], value),
                    _ => target[key] = value.clone(),
                }
            }
        }

        let mut maps = maps();
        merge(&mut maps.0, patch);
        variables.update(&container(), &maps, &|_| Some(2));
        Vec::from_iter(variables.outdated().map(|object| &*object.name)).join(" ")
    }

    #[test]
    fn only_values_that_reach_the_container_count() {
        for (patch, expected) in [
            (json!({}), ""),
            (json!({"keys": {"unused": "2"}, "all": {"FIXED": "2", "HIDDEN": "3"}}), ""),
            (json!({"all": {"A": null}, "extra": {"A": "1"}}), ""),
            (json!({"keys": null}), ""),
            (json!({"keys": {"used": "2"}}), "keys"),
            (json!({"keys": {"used": null}}), "keys"),
            (json!({"keys": {"later": ""}, "all": {"B": ""}}), "all keys"),
            (json!({"all": {"COPIED": "2"}}), "all"),
            (json!({"extra": null}), "all extra"),
        ] {
            let mut variables = started();
            assert_eq!(update(&mut variables, &patch), expected, "{patch}");
            assert_eq!(update(&mut variables, &json!({})), "", "the values return after {patch}");
        }
    }

    #[test]
    fn unreadable_object_keeps_its_state_and_is_read_again() {
        let mut variables = started();
        assert!(!variables.needs_reading(&|_| Some(1)) && variables.needs_reading(&|_| Some(2)));

        assert_eq!(update(&mut variables, &json!({"keys": {"used": "2"}})), "keys");
        assert!(!variables.needs_reading(&|_| Some(2)));

        assert_eq!(update(&mut variables, &json!({"keys": "I/O error"})), "keys");
        assert!(variables.needs_reading(&|_| Some(2)));
    }
}
