//! Shows a comparison or a revert to the user, and saves what the removal of the failed pod would destroy.

use std::collections::BTreeMap;

use husk_api::trial::{COMPARING, REVERTED, Record, Report};
use husk_api::view;
use husk_apiserver::{Involved, Object};
use husk_core::event::EventKind;
use husk_core::termination_message;
use husk_node::Kubelet;

use super::Services;
use crate::pod_object::node_uid;

/// Returns the end of each container's log, by the container's name.
pub(crate) fn logs(node: &Kubelet, pod: &Object) -> BTreeMap<String, String> {
    let mut logs = BTreeMap::new();
    for container in pod.pod_spec().all_containers() {
        let output = node.logs().output(&node_uid(pod), container.name()).unwrap_or_default();
        let lines = Vec::from_iter(output.log.lines().iter().map(|line| format!("{}\n", line.text)));
        logs.insert(container.name().into(), termination_message::from_log(lines.iter().map(String::as_str)));
    }
    logs
}

/// Logs the state of a displaced version, and records its event.
pub(super) async fn announce(services: &Services, record: &Record) {
    let Some(failed) = &record.failed else { return };
    let (reason, message) = match record.report() {
        Some(Report::Reverted(cause)) => (REVERTED, format!("Returning to the last good version: {cause}")),
        Some(_) => {
            (COMPARING, format!("Starting the last good version to see whether it does better: {}", failed.cause))
        }
        None => return,
    };

    let meta = view::meta(&failed.pod);
    tracing::warn!(namespace = meta.namespace(), pod = meta.name(), "{message}");

    let objects = services.registry.objects();
    let node = services.node.node_name();
    // The log has the message.
    let _ = objects.record_occurrence(Involved::Pod(&failed.pod), node, EventKind::Warning, reason, &message).await;
}
