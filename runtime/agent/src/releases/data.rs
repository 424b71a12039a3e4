//! Binds pods to the ConfigMaps and Secrets that they use, so that a pod is replaced when its data changes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use husk_api::manifest::content_digest;
use husk_api::view;
use husk_apiserver::Key;
use serde::{Deserialize, Serialize};

use super::item::Item;

/// One use of a ConfigMap or a Secret by a container.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Use {
    pub(super) container: String,
    /// `configmaps` or `secrets`.
    pub(super) resource: &'static str,
    pub(super) name: String,
    /// The only key that the container gets.
    pub(super) key: Option<String>,
    pub(super) need: Need,
}

/// The part of an object without which a container does not start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Need {
    Nothing,
    Object,
    Key,
}

impl Use {
    /// Returns the key of the object, for a pod of `user`.
    pub(super) fn object(&self, user: &Item) -> Key {
        Key::new(self.resource, &user.key.namespace, &self.name)
    }

    /// Returns the digest of the values that the container gets from an object.
    pub(super) fn version(&self, object: &Item) -> String {
        let values = object.values.iter().filter(|(key, _)| self.key.as_ref().is_none_or(|wanted| wanted == *key));
        content_digest(&String::from_iter(values.map(|(key, value)| format!("{key} {value}\n"))))
    }

    fn path(&self, user: &Item) -> String {
        format!("{}/{}/{}/{}", self.resource, user.key.namespace, self.name, self.key.as_deref().unwrap_or_default())
    }
}

/// Returns the digests of the values of a ConfigMap or a Secret, by key.
pub(super) fn values(object: view::Json<'_>) -> BTreeMap<String, String> {
    let entries = ["data", "binaryData"].into_iter().flat_map(|field| object.get(field).entries().iter());
    entries.map(|(key, value)| (key.to_owned(), content_digest(value.as_str().unwrap_or_default()))).collect()
}

/// Returns the data that the containers of a pod read from variables and volumes.
pub(super) fn uses(spec: view::PodSpec<'_>) -> Vec<Use> {
    let mut all = Vec::new();
    for container in spec.all_containers() {
        let mut add = |resource, source: view::Json<'_>, key: Option<&str>, need| {
            let Some(name) = source.get("name").as_str().or(source.get("secretName").as_str()) else { return };
            let need = if source.get("optional").as_bool() == Some(true) { Need::Nothing } else { need };

            let container = container.name().to_owned();
            all.push(Use { container, resource, name: name.into(), key: key.map(str::to_owned), need });
        };

        for source in container.env_from() {
            add("configmaps", source.config_map_ref().json(), None, Need::Object);
            add("secrets", source.secret_ref().json(), None, Need::Object);
        }
        for source in container.env().map(|variable| variable.value_from()) {
            let (map, secret) = (source.config_map_key_ref(), source.secret_key_ref());
            add("configmaps", map.json(), Some(map.key()), Need::Key);
            add("secrets", secret.json(), Some(secret.key()), Need::Key);
        }
        for volume in spec.volumes() {
            visit_volume(spec, container, volume, &mut add);
        }
    }

    all.dedup();
    all
}

fn visit_volume(
    spec: view::PodSpec<'_>,
    container: view::Container<'_>,
    volume: view::Volume<'_>,
    add: &mut impl FnMut(&'static str, view::Json<'_>, Option<&str>, Need),
) {
    let is_own = |mount: &view::VolumeMount<'_>| mount.name() == volume.name();
    let mut files = Vec::from_iter(container.volume_mounts().filter(is_own).map(|mount| mount.sub_path()));

    // The node reads a volume that no container mounts, if it has the certificates for their connections.
    let is_mounted = spec.all_containers().any(|it| it.volume_mounts().any(|mount| is_own(&mount)));
    let need = |need| if is_mounted { need } else { Need::Nothing };
    files.extend((!is_mounted).then_some(""));

    let parents = std::iter::once(volume.json()).chain(volume.projected().sources().map(|source| source.json()));
    let sources = parents.flat_map(|it| [("configmaps", it.get("configMap")), ("secrets", it.get("secret"))]);
    for (resource, source) in sources.filter(|_| !files.is_empty()) {
        let items = source.get("items").items();
        if items.is_empty() {
            files
                .iter()
                .for_each(|file| add(resource, source, Some(*file).filter(|it| !it.is_empty()), need(Need::Object)));
        }
        items.for_each(|item| add(resource, source, item.get("key").as_str(), need(Need::Key)));
    }
}

/// The ConfigMaps and Secrets among some items. Of several definitions, the one with the lowest rank applies.
pub(super) struct Definitions<'a>(BTreeMap<&'a Key, &'a Item>);

impl<'a> Definitions<'a> {
    pub(super) fn new(items: impl IntoIterator<Item = &'a Arc<Item>>) -> Self {
        let mut all: BTreeMap<&Key, &Item> = BTreeMap::new();
        for item in items.into_iter().filter(|item| matches!(item.kind, "ConfigMap" | "Secret")) {
            let known = all.entry(&item.key).or_insert(item);
            if item.body.rank().zip(known.body.rank()).is_some_and(|(own, other)| own < other) {
                *known = item;
            }
        }
        Self(all)
    }

    pub(super) fn get(&self, key: &Key) -> Option<&'a Item> {
        self.0.get(key).copied()
    }

    /// Returns whether `user` gets other data from these than from `others`.
    pub(super) fn differ_for(&self, others: &Self, user: &Item) -> bool {
        user.uses().iter().any(|it| {
            let [own, other] = [self, others].map(|all| all.0.get(&it.object(user)).map(|object| it.version(object)));
            own != other
        })
    }
}

/// The versions of all data that pods use.
///
/// A template gets a stamp only once its data differs from the first version that the node has seen. An upgrade of the
/// agent therefore replaces no pod, and a return to earlier data is a return to the earlier template.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct DataVersions {
    /// A random text, without which anyone who can read a pod could guess a password from its stamp.
    salt: String,
    versions: BTreeMap<String, Versions>,
}

/// The digests of some data. One is empty if no release has defined the object.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Versions {
    first: String,
    last: String,
}

impl DataVersions {
    /// Returns the stamp for a template that gets its data from `definitions`, if it needs one.
    pub(super) fn stamp(&mut self, user: &Item, definitions: &Definitions<'_>) -> Option<String> {
        let template = user.template.as_ref().filter(|template| template.is_service)?;
        let mut changes = BTreeSet::new();

        for it in &template.uses {
            let path = it.path(user);
            let present = definitions.get(&it.object(user)).map(|object| it.version(object)).unwrap_or_default();
            let known = self.versions.entry(path.clone());
            let known = known.or_insert_with(|| Versions { first: present.clone(), last: present.clone() });

            // A pod that could not start again must outlast the removal of another bundle or file.
            if !present.is_empty() {
                known.last.clone_from(&present);
            }
            let version = if it.need == Need::Nothing { &present } else { &known.last };
            changes.extend((*version != known.first).then(|| format!("{path} {version}\n")));
        }

        if self.salt.is_empty() && !changes.is_empty() {
            self.salt = uuid::Uuid::new_v4().to_string();
        }
        (!changes.is_empty()).then(|| content_digest(&(self.salt.clone() + &String::from_iter(changes))))
    }

    /// Forgets the data that none of these items uses.
    pub(super) fn retain<'a>(&mut self, users: impl Iterator<Item = &'a Arc<Item>>) {
        let used = BTreeSet::from_iter(users.flat_map(|user| user.uses().iter().map(|it| it.path(user))));
        self.versions.retain(|path, _| used.contains(path));
    }
}
