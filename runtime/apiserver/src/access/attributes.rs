//! The description of an action that RBAC allows or denies.

use husk_api::view::{List, PolicyRule};

use crate::access::user::User;
use crate::status::ApiError;

/// An action on a resource or on a non-resource URL.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Attributes<'a> {
    pub(crate) verb: &'a str,
    /// The path of a non-resource request. If it is set, the fields below are unused.
    pub(crate) path: Option<&'a str>,
    pub(crate) group: &'a str,
    /// The plural name, followed by the subresource if there is one, as in `pods/log`.
    pub(crate) resource: &'a str,
    /// The namespace, or empty for the cluster scope.
    pub(crate) namespace: &'a str,
    /// Name of the object, or empty for a collection.
    pub(crate) name: &'a str,
}

impl Attributes<'_> {
    /// Returns whether a `PolicyRule` allows the action.
    pub(crate) fn is_allowed_by(&self, rule: PolicyRule<'_>) -> bool {
        if !includes(rule.verbs(), |verb| verb == self.verb) {
            return false;
        }
        if let Some(path) = self.path {
            let matches = |url: &str| url == path || url.ends_with('*') && path.starts_with(url.trim_end_matches('*'));
            return includes(rule.non_resource_urls(), matches);
        }

        let subresource = self.resource.split_once('/').map(|(_, subresource)| subresource);
        let is_resource =
            |entry: &str| entry == self.resource || subresource.is_some() && entry.strip_prefix("*/") == subresource;
        let mut names = rule.resource_names();
        includes(rule.api_groups(), |group| group == self.group)
            && includes(rule.resources(), is_resource)
            && (names.is_empty() || !self.name.is_empty() && names.any(|name| name == self.name))
    }

    /// Returns upstream's 403 error for the action. `reason` is appended unless it is empty.
    pub(crate) fn forbidden(&self, user: &User, reason: &str) -> ApiError {
        let Self { verb, path, group, resource, namespace, name } = *self;
        let denied = format!("User {:?} cannot {verb}", user.name);
        let reason = if reason.is_empty() { String::new() } else { format!(": {reason}") };
        if let Some(path) = path {
            return ApiError::new(403, "Forbidden", format!("forbidden: {denied} path {path:?}{reason}"));
        }
        let plural = resource.split('/').next().unwrap_or_default();
        let qualified = if group.is_empty() { plural.to_owned() } else { format!("{plural}.{group}") };
        let object = if name.is_empty() { qualified } else { format!("{qualified} {name:?}") };
        let scope = if namespace.is_empty() {
            "at the cluster scope".into()
        } else {
            format!("in the namespace {namespace:?}")
        };
        let message =
            format!("{object} is forbidden: {denied} resource {resource:?} in API group {group:?} {scope}{reason}");
        let mut error = ApiError::new(403, "Forbidden", message);
        for (key, value) in [("name", name), ("group", group), ("kind", plural)] {
            if !value.is_empty() {
                error.details.insert(key.into(), value.into());
            }
        }
        error
    }
}

/// Returns whether a list of a rule has the wildcard or an entry that matches.
fn includes<'a>(mut entries: List<'a, &'a str>, matches: impl Fn(&str) -> bool) -> bool {
    entries.any(|entry| entry == "*" || matches(entry))
}
