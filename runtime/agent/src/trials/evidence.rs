//! Shows a revert to the user, and saves what the removal of the failed pod would destroy.

use std::path::Path;

use husk_api::internal::trial::{CONDITION, REVERTED, REVERTED_BUNDLES};
use husk_api::static_pod::{BUNDLE_PREFIX, FILE_ANNOTATION};
use husk_apiserver::internal::Object;
use husk_apiserver::{Involved, Objects, StorageError};
use husk_core::event::EventKind;
use husk_core::termination_message;
use husk_util::internal::run_blocking;
use serde_json::Value;

use super::read_owner;
use super::workload::Services;
use crate::pod_object::{MANIFEST_ANNOTATION, node_uid};

/// Returns the end of each container's log, by the container's name.
pub(super) fn logs(services: &Services, pod: &Object) -> Value {
    let mut logs = Value::Null;
    for container in pod.pod_spec().all_containers() {
        let output = services.node.logs().output(&node_uid(pod), container.name()).unwrap_or_default();
        let lines = Vec::from_iter(output.log.lines().iter().map(|line| format!("{}\n", line.text)));
        logs[container.name()] = termination_message::from_log(lines.iter().map(String::as_str)).into();
    }
    logs
}

/// Logs a revert, and records its event.
pub(super) async fn announce(services: &Services, pod: &Object, cause: &str) {
    let message = format!("Returning to the last good version: {cause}");
    tracing::warn!(namespace = pod.namespace(), pod = pod.name(), "{message}");

    let pod = pod.to_value();
    let objects = services.registry.objects();
    let node = services.node.node_name();
    // The log has the message.
    let _ = objects.record_occurrence(Involved::Pod(&pod), node, EventKind::Warning, REVERTED, &message).await;
}

/// Returns a line for each pod that runs in place of the version in a bundle.
pub(super) async fn reverted_bundles(objects: &Objects, pods: &[Object]) -> Result<String, StorageError> {
    let mut lines = String::new();
    for pod in pods.iter().filter(|pod| !pod.is_replica()) {
        let Some(condition) = pod.pod_status().condition(CONDITION).filter(|it| it.reason() == REVERTED) else {
            continue;
        };
        let owner = read_owner(objects, pod.meta()).await?;

        let of_owner = owner.as_ref().and_then(|owner| owner.meta().annotations().get(MANIFEST_ANNOTATION));
        let file = pod.meta().annotations().get(FILE_ANNOTATION).or(of_owner);
        if let Some(file) = file.filter(|file| file.starts_with(BUNDLE_PREFIX)) {
            lines +=
                &format!("{file} is reverted in pod {}/{}: {}\n", pod.namespace(), pod.name(), condition.message());
        }
    }
    Ok(lines)
}

/// Saves those lines for `husk bundle ls`, which reads only the data directory. Returns whether that has succeeded.
pub(super) async fn save_reverted_bundles(data_dir: &Path, lines: String) -> bool {
    let path = data_dir.join(REVERTED_BUNDLES);
    let save = move || match lines.is_empty() {
        true => std::fs::remove_file(&path).is_ok() || !path.exists(),
        false => std::fs::write(&path, lines).is_ok(),
    };
    run_blocking(save).await.unwrap_or(false)
}
