//! The writes that follow from a pod's placement: its binding, the conditions of its groups, and the event about an
//! unknown runtime handler.

use husk_api::replica::is_replica;
use husk_api::scheduling::handler_warning;
use husk_apiserver::{COMPOSITE_POD_GROUPS, Involved, POD_GROUPS, RUNTIME_CLASSES, StorageError};
use husk_core::event::EventKind;
use husk_core::reasons::{POD_SCHEDULED, UNSCHEDULABLE};
use jiff::Timestamp;
use serde_json::{Value, json};

use super::PodSync;
use crate::status::pod_object::{conditions, is_mirror_pod, key_of};

/// Maximum depth of a hierarchy of groups, as upstream. It also ends the walk along a cycle.
const MAX_GROUP_DEPTH: usize = 4;

impl PodSync {
    /// Records a warning if the RuntimeClass of a new pod has a handler that Husk does not know (META-09).
    pub(super) async fn check_runtime_handler(&self, pod: &Value) -> Result<(), StorageError> {
        let Some(name) = pod["spec"]["runtimeClassName"].as_str() else { return Ok(()) };
        let class = self.objects.get(&RUNTIME_CLASSES.key("", name)).await?;
        let Some(warning) = class.as_deref().and_then(handler_warning) else { return Ok(()) };
        let (node, message) = (self.node.node_name(), format!("RuntimeClass {name:?}: {warning}"));
        let reason = "UnknownRuntimeHandler";
        self.objects.record_occurrence(Involved::Pod(pod), node, EventKind::Warning, reason, &message).await
    }

    /// Updates the conditions of a pod's groups.
    pub(super) async fn record_placement(&self, pod: &Value) -> Result<(), StorageError> {
        let Some(condition) = conditions(pod).iter().find(|condition| condition["type"] == POD_SCHEDULED) else {
            return Ok(());
        };
        let is_scheduled = condition["status"] == "True";
        if is_scheduled || condition["reason"] == UNSCHEDULABLE {
            self.update_groups(pod, is_scheduled).await?;
        }
        Ok(())
    }

    async fn update_groups(&self, pod: &Value, is_scheduled: bool) -> Result<(), StorageError> {
        let Some(name) = pod["spec"]["schedulingGroup"]["podGroupName"].as_str() else { return Ok(()) };
        let mut key = POD_GROUPS.key(&key_of(pod).namespace, name);
        for _ in 0..MAX_GROUP_DEPTH {
            let group = self.objects.update(&key, |group| set_scheduled(group, is_scheduled)).await?;
            match group.as_ref().and_then(|group| group["spec"]["parentCompositePodGroupName"].as_str()) {
                Some(parent) => key = COMPOSITE_POD_GROUPS.key(&key.namespace, parent),
                None => break,
            }
        }
        Ok(())
    }
}

/// Makes `spec.nodeName` agree with the condition `PodScheduled`, and returns whether it changed.
///
/// The registry binds a pod when it is created, which saves a write to flash for each pod that fits. That binding is
/// removed while the pod is unschedulable. A `nodeName` that a client has set stays.
pub(super) fn update_binding(pod: &mut Value, node_name: &str) -> bool {
    let Some(condition) = conditions(pod).iter().find(|condition| condition["type"] == POD_SCHEDULED) else {
        return false;
    };
    let bound_to = pod["spec"]["nodeName"].as_str().unwrap_or_default();
    if condition["status"] == "True" && bound_to.is_empty() {
        pod["spec"]["nodeName"] = node_name.into();
        return true;
    }

    let is_waiting = condition["reason"] == UNSCHEDULABLE && pod["status"]["startTime"].is_null();
    let mut managers = pod["metadata"]["managedFields"].as_array().into_iter().flatten();
    let is_chosen = managers.any(|manager| manager["fieldsV1"]["f:spec"].get("f:nodeName").is_some());
    if !is_waiting || bound_to != node_name || is_chosen || is_mirror_pod(pod) || is_replica(pod) {
        return false;
    }
    pod["spec"].as_object_mut().is_some_and(|spec| spec.remove("nodeName").is_some())
}

/// Sets a group's `InitiallyScheduled` condition and returns whether it changed. It never changes from true to false,
/// so a group is written at most twice.
fn set_scheduled(group: &mut Value, is_scheduled: bool) -> bool {
    let kind = format!("{}InitiallyScheduled", group["kind"].as_str().unwrap_or_default());
    let mut all = conditions(group).to_vec();
    if all.iter().any(|condition| condition["type"] == kind && (condition["status"] == "True" || !is_scheduled)) {
        return false;
    }
    let (status, reason, message) = match is_scheduled {
        true => ("True", "Scheduled", ""),
        false => ("False", UNSCHEDULABLE, "the PodScheduled condition of each pending pod has the cause"),
    };
    all.retain(|condition| condition["type"] != kind);
    all.push(json!({
        "type": kind, "status": status, "reason": reason, "message": message,
        "observedGeneration": group["metadata"]["generation"],
        "lastTransitionTime": format!("{:.0}", Timestamp::now()),
    }));
    group["status"]["conditions"] = all.into();
    true
}
