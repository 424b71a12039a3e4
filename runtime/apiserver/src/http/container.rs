//! Selection of the container that a request targets, and checks of its state.

use husk_api::view;
use serde_json::Value;

use crate::http::api::Api;
use crate::http::route::Location;
use crate::status::{ApiError, api_error};
use crate::storage::Shared;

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
    let spec = view::Pod::new(pod).spec();
    let pod_name = view::meta(pod).name();
    let Some(name) = name else {
        let apps = container_names(spec.containers().json());
        let annotated = view::meta(pod).annotations().get(DEFAULT_CONTAINER);
        return match (annotated.filter(|name| apps.contains(name)), apps.as_slice()) {
            (Some(name), _) => Ok(name.into()),
            (None, [only]) => Ok((*only).into()),
            (None, _) => {
                let mut message = format!(
                    "a container name must be specified for pod {pod_name}, choose one of: [{}]",
                    apps.join(" ")
                );
                for (list, what) in
                    [(spec.init_containers().json(), "init"), (spec.ephemeral_containers().json(), "ephemeral")]
                {
                    let names = container_names(list);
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
    view::Pod::new(pod).spec().all_containers().any(|container| container.name() == name)
}

/// Checks that the container has logs to return.
pub(crate) fn check_has_log(pod: &Value, name: &str, previous: bool) -> Result<(), ApiError> {
    let pod_name = view::meta(pod).name();
    let status = status(pod, name);
    let last_ended = status.is_some_and(|status| status.last_state().terminated().is_set());
    if previous {
        let message = format!("previous terminated container \"{name}\" in pod \"{pod_name}\" not found");
        return if last_ended { Ok(()) } else { Err(ApiError::bad_request(message)) };
    }

    let reason = match status.map(|status| status.state().waiting()) {
        // While the container waits to restart, the logs of its last instance are available.
        Some(waiting) if last_ended || !waiting.is_set() => return Ok(()),
        Some(waiting) if !waiting.reason().is_empty() => waiting.reason(),
        _ => "ContainerCreating",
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
    let phase = view::Pod::new(pod).status().phase();
    if matches!(phase, "Succeeded" | "Failed") {
        let message = format!("cannot exec into a container in a completed pod; current phase is {phase}");
        return Err(ApiError::bad_request(message));
    }
    match status(pod, name) {
        Some(status) if status.state().running().is_set() => Ok(()),
        _ => Err(ApiError::new(500, "InternalError", format!("container not found (\"{name}\")"))),
    }
}

/// Returns the status of a container of any kind.
pub(crate) fn status<'a>(pod: &'a Value, name: &str) -> Option<view::ContainerStatus<'a>> {
    let pod = view::Pod::new(pod).status();
    let lists = [pod.container_statuses(), pod.init_container_statuses(), pod.ephemeral_container_statuses()];
    lists.into_iter().flatten().find(|status| status.name() == name)
}

fn container_names(containers: view::Json<'_>) -> Vec<&str> {
    containers.items().filter_map(|container| container.get("name").as_str()).collect()
}
