//! Finds the `husk.dev/` keys that are unknown, or that have no effect where they are.

mod table;
#[cfg(test)]
mod tests;

use serde_json::Value;

use self::table::{KEYS, Place};
use crate::json::{items, text};
use crate::replica::CONFIG_SOURCE;
use crate::suggest::nearest;
use crate::trial::{self, TRIAL};
use crate::typed_object::template_path;
use crate::view;

const DOMAIN: &str = "husk.dev";
/// Maximum number of warnings about one object.
const MAX_WARNINGS: usize = 20;

/// A key or a field that does not have the intended effect.
#[derive(Debug, PartialEq, Eq)]
pub struct Warning {
    /// The path of the key, such as `metadata.annotations[husk.dev/trail]`.
    pub field: String,
    /// The cause and the remedy.
    pub message: String,
}

/// The map in which a key is.
#[derive(Clone, Copy)]
enum Site<'a> {
    /// The annotations of a pod or a template, which has this spec.
    Pod(&'a Value),
    NodeAnnotations,
    OtherAnnotations,
    Labels,
}

/// Returns whether a key is under `husk.dev/`, or is a misspelling of an annotation that users write.
pub fn is_for_husk(key: &str) -> bool {
    split(key).is_some_and(|(domain, name)| {
        let is_similar =
            domain.split('.').any(|label| label == "husk") || nearest(domain, [DOMAIN].into_iter()).is_some();
        // A similar domain may have its own labels and resources, with common names such as `gateway`.
        let is_annotation =
            || matches!(suggestion(name).and_then(place), Some(Place::Pod | Place::Container | Place::Node));
        domain == DOMAIN || (is_similar && is_annotation())
    })
}

/// Returns the unknown and the misplaced keys of an object.
pub(crate) fn misplaced(object: &Value) -> Vec<Warning> {
    let kind = text(&object["kind"]);
    let template = pod_path(object);
    let home = join(template.unwrap_or_default(), "metadata.annotations");

    let mut found = Vec::new();
    let mut check = |parent: &str, map: &str, site: Site<'_>| {
        let keys = get(get(object, parent), map).as_object().into_iter().flat_map(|map| map.keys());
        for key in keys.filter(|key| is_for_husk(key)) {
            if found.len() < MAX_WARNINGS
                && let Some(message) =
                    problem(key, site, if template.is_some() { &home } else { "a pod's annotations" })
            {
                found.push(Warning { field: format!("{}[{key}]", join(parent, map)), message });
            }
        }
    };

    for parent in ["", "spec.jobTemplate"].into_iter().filter(|parent| template != Some(parent)) {
        check(
            parent,
            "metadata.annotations",
            if kind == "Node" { Site::NodeAnnotations } else { Site::OtherAnnotations },
        );
        check(parent, "metadata.labels", Site::Labels);
    }

    let Some(parent) = template else { return found };
    let pod = get(object, parent);
    check(parent, "metadata.annotations", Site::Pod(&pod["spec"]));
    check(parent, "metadata.labels", Site::Labels);
    check(parent, "spec.nodeSelector", Site::Labels);
    found
}

/// Returns the warning about a trial that has no effect, or that is removed by an object which replaces `old`.
pub fn trial_warning(object: &Value, old: Option<&Value>) -> Option<Warning> {
    let parent = pod_path(object)?;
    let pod = get(object, parent);
    let had_trial = old.is_some_and(|old| {
        view::meta(get(old, parent)).annotations().get(TRIAL).is_some_and(|value| !trial::is_off(value))
    });

    let message = match &pod["metadata"]["annotations"][TRIAL] {
        Value::Null if had_trial => {
            "was removed, so a bad version is no longer reverted; restore it, or set it to \"false\""
        }
        Value::String(_) if !matches!(text(&pod["spec"]["restartPolicy"]), "" | "Always") => {
            "has no effect without `restartPolicy: Always`; remove it"
        }
        _ => return None,
    };
    Some(Warning { field: format!("{}[{TRIAL}]", join(parent, "metadata.annotations")), message: message.into() })
}

/// Returns the warning about a pod that is created through the API with a trial. Its manifest is valid as a static pod.
pub(crate) fn ownerless_trial(object: &Value) -> Option<Warning> {
    let meta = view::meta(object);
    let has_trial = meta.annotations().get(TRIAL).is_some_and(|value| !trial::is_off(value));
    let is_ownerless = meta.controller().is_none() && !meta.annotations().contains_key(CONFIG_SOURCE);

    (has_trial && is_ownerless && object["kind"] == "Pod").then(|| Warning {
        field: format!("metadata.annotations[{TRIAL}]"),
        message: "has no effect on a bare Pod; use a Deployment, a manifest directory or a bundle".into(),
    })
}

/// Returns the reason why a key has no effect. `home` describes the place of the pod's annotations.
fn problem(key: &str, site: Site<'_>, home: &str) -> Option<String> {
    let (domain, full_name) = split(key)?;
    let suffixed = full_name.split_once('.').filter(|(name, _)| place(name) == Some(Place::Container));
    let name = suffixed.map_or(full_name, |(name, _)| name);

    let Some(place) = place(name).filter(|_| domain == DOMAIN) else {
        return Some(match suggestion(name) {
            Some(known) => format!("is unknown to Husk; did you mean {DOMAIN}/{known}?"),
            None => "is unknown to Husk; remove it, or see docs/reference/annotations.md".into(),
        });
    };

    let destination = match (place, site) {
        (Place::Written, _) | (Place::Node, Site::NodeAnnotations) | (Place::NodeLabel, Site::Labels) => return None,
        (Place::Pod, Site::Pod(_)) => return None,
        (Place::Container, Site::Pod(spec)) => {
            let (_, container) = suffixed?;
            let lists = ["initContainers", "containers", "ephemeralContainers"];
            let exists = lists.iter().any(|list| items(&spec[list]).iter().any(|it| it["name"] == container));
            return (!exists).then(|| "names no container of the pod; correct the part after the last dot".into());
        }
        (Place::Other, _) => return Some("is not an annotation or a label; see docs/reference/annotations.md".into()),
        (Place::Pod | Place::Container, _) => home,
        (Place::Node, _) => "a Node's annotations",
        (Place::NodeLabel, _) => "a nodeSelector",
    };
    Some(format!("has no effect here; move it to {destination}"))
}

/// Splits a key into its domain and its name. With another character in place of the slash, the domain is `husk`.
fn split(key: &str) -> Option<(&str, &str)> {
    key.split_once('/').or_else(|| Some(("husk", key.strip_prefix(DOMAIN)?.get(1..)?)))
}

/// Returns the name that users may write and that is closest to `name`.
fn suggestion(name: &str) -> Option<&'static str> {
    let names = KEYS.iter().filter(|(place, _)| *place != Place::Written).flat_map(|(_, names)| names.iter().copied());
    nearest(name.split('.').next().unwrap_or(name), names)
}

/// Returns the path of an object's pod template, which is empty for a Pod.
pub(crate) fn pod_path(object: &Value) -> Option<&'static str> {
    let kind = text(&object["kind"]);
    template_path(kind).or((kind == "Pod").then_some(""))
}

fn place(name: &str) -> Option<Place> {
    KEYS.iter().find(|(_, names)| names.contains(&name)).map(|(place, _)| *place)
}

pub(crate) fn get<'a>(object: &'a Value, path: &str) -> &'a Value {
    path.split_terminator('.').fold(object, |value, name| &value[name])
}

pub(crate) fn join(parent: &str, child: &str) -> String {
    if parent.is_empty() { child.into() } else { format!("{parent}.{child}") }
}
