//! Merge strategies for the lists in a resource, by path.

use crate::resource::ListMerge;

/// The list merge rules of a resource.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Lists(pub(crate) &'static [(&'static str, ListMerge)]);

/// The fields that `{containers}` matches in a rule.
const CONTAINERS: [&str; 3] = ["containers", "initContainers", "ephemeralContainers"];
/// The paths that `{template}` matches at the start of a rule.
const TEMPLATES: [&[&str]; 3] = [&["template"], &["spec", "template"], &["spec", "jobTemplate", "spec", "template"]];

impl Lists {
    /// Returns the merge rule of a list, or `None` if it is replaced as a whole. In a path, `*` matches any item.
    pub(crate) fn rule(self, path: &[&str]) -> Option<ListMerge> {
        // These rules apply to all resources.
        match path {
            ["metadata", "finalizers"] => return Some(ListMerge::Set),
            ["metadata", "ownerReferences"] => return Some(ListMerge::ByKey("uid")),
            _ => {}
        }
        self.0.iter().find(|(pattern, _)| matches(pattern, path)).map(|(_, rule)| *rule)
    }
}

fn matches(pattern: &str, path: &[&str]) -> bool {
    if let Some(pattern) = pattern.strip_prefix("{template}.") {
        return TEMPLATES.iter().filter_map(|template| path.strip_prefix(*template)).any(|rest| matches(pattern, rest));
    }
    let mut parts = pattern.split('.');
    let fits = path.iter().all(|step| match parts.next() {
        Some("{containers}") => CONTAINERS.contains(step),
        part => part == Some(step),
    });
    fits && parts.next().is_none()
}
