//! Shows a revert to the user, and saves what the removal of the failed pod would destroy.

use husk_api::internal::trial::REVERTED;
use husk_apiserver::Involved;
use husk_apiserver::internal::Object;
use husk_core::event::EventKind;
use husk_core::termination_message;
use serde_json::Value;

use super::workload::Services;
use crate::pod_object::node_uid;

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
