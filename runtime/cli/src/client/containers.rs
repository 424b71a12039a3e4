//! Lists the containers of a pod and picks the default one.

use serde_json::Value;

use super::failure::Failure;
use super::output::{name_of, text};
use super::resources::items;
use crate::out::err;

/// Annotation that names the default container.
const DEFAULT_CONTAINER: &str = "kubectl.kubernetes.io/default-container";

/// The container lists of a pod spec, each with its status list, in start order.
pub(crate) const LISTS: [(&str, &str); 3] = [
    ("initContainers", "initContainerStatuses"),
    ("containers", "containerStatuses"),
    ("ephemeralContainers", "ephemeralContainerStatuses"),
];

/// Returns the names of all containers in start order.
pub(crate) fn names(pod: &Value) -> Vec<&str> {
    LISTS.iter().flat_map(|(list, _)| names_in(pod, list)).collect()
}

fn names_in<'a>(pod: &'a Value, list: &str) -> impl Iterator<Item = &'a str> {
    items(&pod["spec"][list]).iter().map(|container| text(&container["name"]))
}

/// Returns the container to use if none is named. Reports the choice on stderr unless `is_quiet`.
pub(crate) fn default(pod: &Value, is_quiet: bool) -> Result<&str, Failure> {
    let annotated = pod["metadata"]["annotations"][DEFAULT_CONTAINER].as_str();
    if let Some(annotated) = annotated.filter(|annotated| names(pod).contains(annotated)) {
        return Ok(annotated);
    }
    let Some(first) = names_in(pod, "containers").next() else {
        return Err(Failure::Other(format!("pod {} has no containers", name_of(pod))));
    };
    let all = names(pod);
    if all.len() > 1 && !is_quiet {
        let marked =
            |list: &'static str, mark: &'static str| names_in(pod, list).map(move |name| format!("{name}{mark}"));
        let listed = marked("containers", "").chain(marked("ephemeralContainers", " (ephem)"));
        let listed: Vec<String> = listed.chain(marked("initContainers", " (init)")).collect();
        err(format_args!("Defaulted container {first:?} out of: {}", listed.join(", ")));
    }
    Ok(first)
}

/// Returns the status of a container, or JSON null if it has none.
pub(crate) fn status<'a>(pod: &'a Value, name: &str) -> &'a Value {
    let all = LISTS.iter().flat_map(|(_, list)| items(&pod["status"][list]));
    all.into_iter().find(|status| status["name"] == name).unwrap_or(&Value::Null)
}
