//! Selection of the container that a request targets, and checks of its state.

use serde_json::Value;

use crate::http::api::Api;
use crate::http::route::Location;
use crate::status::{ApiError, api_error};
use crate::storage::Shared;

/// The container lists of a spec, each paired with the corresponding status list.
const LISTS: [(&str, &str); 3] = [
    ("containers", "containerStatuses"),
    ("initContainers", "initContainerStatuses"),
    ("ephemeralContainers", "ephemeralContainerStatuses"),
];
/// Annotation that names the container to use if the request names none.
const DEFAULT_CONTAINER: &str = "kubectl.kubernetes.io/default-container";

/// Returns the pod that a request targets.
pub(crate) async fn pod(api: &Api, location: &Location) -> Result<Shared, ApiError> {
    let name = location.name.as_deref().unwrap_or_default();
    let found = api.objects().get(&location.resource.key(location.namespace(), name)).await;
    found
        .map_err(|error| api_error(error, location.resource, name))?
        .ok_or_else(|| ApiError::not_found(location.resource, name))
}

/// Resolves the container name. Without a name, uses the annotated default or the only container.
pub(crate) fn resolve_name(pod: &Value, name: Option<&str>) -> Result<String, ApiError> {
    let names = |list: &str| {
        let containers = pod["spec"][list].as_array().into_iter().flatten();
        containers.filter_map(|container| container["name"].as_str()).collect::<Vec<_>>()
    };
    let pod_name = pod["metadata"]["name"].as_str().unwrap_or_default();
    let apps = names("containers");
    let Some(name) = name else {
        let annotated = pod["metadata"]["annotations"][DEFAULT_CONTAINER].as_str();
        return match (annotated.filter(|name| apps.contains(name)), apps.as_slice()) {
            (Some(name), _) => Ok(name.into()),
            (None, [only]) => Ok((*only).into()),
            (None, _) => {
                let mut message = format!(
                    "a container name must be specified for pod {pod_name}, choose one of: [{}]",
                    apps.join(" ")
                );
                for (list, what) in [("initContainers", "init"), ("ephemeralContainers", "ephemeral")] {
                    let names = names(list);
                    if !names.is_empty() {
                        message.push_str(&format!(" or one of the {what} containers: [{}]", names.join(" ")));
                    }
                }
                Err(ApiError::bad_request(message))
            }
        };
    };
    if exists(pod, name) {
        Ok(name.into())
    } else {
        Err(ApiError::bad_request(format!("container {name} is not valid for pod {pod_name}")))
    }
}

/// Returns whether the pod has a container of any kind with this name.
pub(crate) fn exists(pod: &Value, name: &str) -> bool {
    let mut containers = LISTS.iter().flat_map(|(list, _)| pod["spec"][*list].as_array().into_iter().flatten());
    containers.any(|container| container["name"] == name)
}

/// Checks that the container has logs to return.
pub(crate) fn check_has_log(pod: &Value, name: &str, previous: bool) -> Result<(), ApiError> {
    let pod_name = pod["metadata"]["name"].as_str().unwrap_or_default();
    let status = status(pod, name);
    let last_ended = status.is_some_and(|status| !status["lastState"]["terminated"].is_null());
    if previous {
        let message = format!("previous terminated container \"{name}\" in pod \"{pod_name}\" not found");
        return if last_ended { Ok(()) } else { Err(ApiError::bad_request(message)) };
    }
    let waiting = status.map(|status| &status["state"]["waiting"]).filter(|waiting| !waiting.is_null());
    let reason = match (status, waiting) {
        // While the container waits to restart, the logs of its last instance are available.
        (Some(_), Some(_)) if last_ended => return Ok(()),
        (Some(_), Some(waiting)) => waiting["reason"].as_str().unwrap_or("ContainerCreating"),
        (Some(_), None) => return Ok(()),
        (None, _) => "ContainerCreating",
    };
    let message = match reason {
        "ErrImagePull" | "ImagePullBackOff" => "trying and failing to pull image".to_owned(),
        "InvalidImageName" => "image can't be pulled: its name is invalid".into(),
        reason => reason.into(),
    };
    Err(ApiError::bad_request(format!("container \"{name}\" in pod \"{pod_name}\" is waiting to start: {message}")))
}

/// Checks that the container is running, as exec and attach require.
pub(crate) fn check_running(pod: &Value, name: &str) -> Result<(), ApiError> {
    let phase = pod["status"]["phase"].as_str().unwrap_or_default();
    if matches!(phase, "Succeeded" | "Failed") {
        let message = format!("cannot exec into a container in a completed pod; current phase is {phase}");
        return Err(ApiError::bad_request(message));
    }
    match status(pod, name) {
        Some(status) if !status["state"]["running"].is_null() => Ok(()),
        _ => Err(ApiError::new(500, "InternalError", format!("container not found (\"{name}\")"))),
    }
}

/// Returns the status of a container of any kind.
pub(crate) fn status<'a>(pod: &'a Value, name: &str) -> Option<&'a Value> {
    let statuses = LISTS.iter().flat_map(|(_, statuses)| pod["status"][*statuses].as_array().into_iter().flatten());
    statuses.into_iter().find(|status| status["name"] == name)
}
