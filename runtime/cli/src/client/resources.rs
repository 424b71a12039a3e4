//! API discovery: the server's resources, looked up by any of their names.

use std::collections::BTreeMap;
use std::sync::Arc;

pub(crate) use husk_api::json::items;
use serde_json::Value;

use super::connection::{Agent, ApiRequest};
use super::failure::Failure;
use super::query::encoded;

const AGGREGATED: &str = "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList";

/// A resource type that the server provides.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Resource {
    /// API group. Empty for the core group.
    pub(crate) group: String,
    pub(crate) version: String,
    pub(crate) kind: String,
    pub(crate) plural: String,
    pub(crate) singular: String,
    pub(crate) short_names: Vec<String>,
    pub(crate) categories: Vec<String>,
    pub(crate) verbs: Vec<String>,
    pub(crate) is_namespaced: bool,
}

impl Resource {
    /// Returns the `apiVersion`, such as `v1` or `policy/v1`.
    pub(crate) fn api_version(&self) -> String {
        if self.group.is_empty() { self.version.clone() } else { format!("{}/{}", self.group, self.version) }
    }

    /// Returns the plural name with its group, such as `pods` or `poddisruptionbudgets.policy`.
    pub(crate) fn qualified(&self) -> String {
        if self.group.is_empty() { self.plural.clone() } else { format!("{}.{}", self.plural, self.group) }
    }

    /// Returns the `TYPE` of `TYPE/NAME`, such as `pod` or `poddisruptionbudget.policy`.
    pub(crate) fn prefix(&self) -> String {
        let kind = self.kind.to_lowercase();
        if self.group.is_empty() { kind } else { format!("{kind}.{}", self.group) }
    }

    /// Returns the path of the collection in `namespace`, or across all namespaces.
    pub(crate) fn collection(&self, namespace: Option<&str>) -> String {
        let root =
            if self.group.is_empty() { "/api/v1".to_owned() } else { format!("/apis/{}/{}", self.group, self.version) };
        match namespace.filter(|_| self.is_namespaced) {
            Some(namespace) => format!("{root}/namespaces/{}/{}", encoded(namespace), self.plural),
            None => format!("{root}/{}", self.plural),
        }
    }

    /// Returns the path of an object.
    pub(crate) fn object(&self, namespace: &str, name: &str) -> String {
        format!("{}/{}", self.collection(Some(namespace)), encoded(name))
    }

    fn has_name(&self, name: &str) -> bool {
        let (name, group) = name.split_once('.').map_or((name, None), |(name, group)| (name, Some(group)));
        let group_matches = group.is_none_or(|group| {
            group == self.group || group.trim_end_matches('.') == self.version || group == self.group_and_version()
        });
        let names = [&self.plural, &self.singular, &self.kind.to_lowercase()];
        group_matches && (names.contains(&&name.to_owned()) || self.short_names.iter().any(|short| short == name))
    }

    fn group_and_version(&self) -> String {
        format!("{}.{}", self.version, self.group)
    }
}

/// All resource types that the server provides.
#[derive(Clone, Debug)]
pub(crate) struct Resources(Vec<Arc<Resource>>);

impl Resources {
    /// Fetches the resources through aggregated discovery.
    pub(crate) async fn discover(agent: &Agent) -> Result<Self, Failure> {
        let mut all = Vec::new();
        for path in ["/api", "/apis"] {
            let list = agent.json(ApiRequest::get(path).accept(AGGREGATED)).await?;
            for group in items(&list["items"]) {
                for version in items(&group["versions"]) {
                    let resources = items(&version["resources"]);
                    all.extend(resources.iter().map(|resource| Arc::new(parse_resource(group, version, resource))));
                }
            }
        }
        Ok(Self(all))
    }

    /// Resolves a name to one resource, or to all resources of a category.
    pub(crate) fn resolve(&self, word: &str) -> Result<Vec<Arc<Resource>>, Failure> {
        let name = word.to_lowercase();
        if let Some(found) = self.0.iter().find(|resource| resource.has_name(&name)) {
            return Ok(vec![found.clone()]);
        }
        let in_category = |resource: &&Arc<Resource>| resource.categories.contains(&name);
        let found: Vec<_> = self.0.iter().filter(in_category).cloned().collect();
        if found.is_empty() {
            let is_file = [".yaml", ".yml", ".json"].iter().any(|extension| name.ends_with(extension));
            let remedy = if is_file { "; name a manifest with -f" } else { "" };
            return Err(Failure::Other(format!("the server doesn't have a resource type {word:?}{remedy}")));
        }
        Ok(found)
    }

    /// Returns the resource for an API version and kind.
    pub(crate) fn by_kind(&self, api_version: &str, kind: &str) -> Option<Arc<Resource>> {
        self.0.iter().find(|resource| resource.kind == kind && resource.api_version() == api_version).cloned()
    }

    /// Returns all kinds, each with its API version.
    pub(crate) fn kinds(&self) -> BTreeMap<String, String> {
        self.0.iter().map(|resource| (resource.kind.clone(), resource.api_version())).collect()
    }
}

fn parse_resource(group: &Value, version: &Value, resource: &Value) -> Resource {
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let texts = |value: &Value| items(value).iter().map(text).collect();
    Resource {
        group: text(&group["metadata"]["name"]),
        version: text(&version["version"]),
        kind: text(&resource["responseKind"]["kind"]),
        plural: text(&resource["resource"]),
        singular: text(&resource["singularResource"]),
        short_names: texts(&resource["shortNames"]),
        categories: texts(&resource["categories"]),
        verbs: texts(&resource["verbs"]),
        is_namespaced: resource["scope"] == "Namespaced",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn resources_resolve_by_any_name() {
        let budgets = Resource {
            group: "policy".into(),
            version: "v1".into(),
            kind: "PodDisruptionBudget".into(),
            plural: "poddisruptionbudgets".into(),
            singular: "poddisruptionbudget".into(),
            short_names: vec!["pdb".into()],
            is_namespaced: true,
            ..Resource::default()
        };
        assert_eq!(budgets.object("a b", "c"), "/apis/policy/v1/namespaces/a%20b/poddisruptionbudgets/c");
        let all = Resources(vec![Arc::new(budgets)]);
        for name in ["pdb", "PodDisruptionBudget", "poddisruptionbudgets.policy", "poddisruptionbudgets.v1.policy"] {
            assert!(all.resolve(name).is_ok(), "{name}");
        }
        for name in ["pd", "pdb.apps", ""] {
            assert!(all.resolve(name).is_err(), "{name}");
        }
    }
}
