//! The writes that follow from a pod's placement: its binding, the conditions of its groups, and the event about an
//! unknown runtime handler.

use husk_api::json::items;
use husk_api::replica::is_replica;
use husk_api::scheduling::handler_warning;
use husk_api::view;
use husk_apiserver::{
    COMPOSITE_POD_GROUPS, Involved, Key, Object, POD_GROUPS, RESOURCES, RUNTIME_CLASSES, StorageError,
};
use husk_core::event::EventKind;
use husk_core::reasons::{POD_SCHEDULED, UNSCHEDULABLE};
use jiff::Timestamp;
use serde_json::{Value, json};

use super::PodSync;
use crate::pod_object::is_mirror_pod;

/// Maximum depth of a hierarchy of groups, as upstream. It also ends the walk along a cycle.
const MAX_GROUP_DEPTH: usize = 4;

impl PodSync {
    /// Records a warning if the RuntimeClass of a new pod has a handler that Husk does not know (META-09).
    pub(super) async fn check_runtime_handler(&self, pod: &Object) -> Result<(), StorageError> {
        let name = pod.pod_spec().runtime_class_name();
        if name.is_empty() {
            return Ok(());
        }

        let class = self.objects.get(&RUNTIME_CLASSES.key("", name)).await?;
        let Some(warning) = class.as_deref().and_then(handler_warning) else { return Ok(()) };
        let (node, message) = (self.node.node_name(), format!("RuntimeClass {name:?}: {warning}"));
        let reason = "UnknownRuntimeHandler";
        self.objects.record_occurrence(Involved::Pod(&pod.to_value()), node, EventKind::Warning, reason, &message).await
    }

    /// Updates the conditions of a pod's groups.
    pub(super) async fn record_placement(&self, pod: &Object) -> Result<(), StorageError> {
        let name = pod.pod_spec().scheduling_group().pod_group_name();
        if name.is_empty() {
            return Ok(());
        }

        let condition = pod.pod_status().condition(POD_SCHEDULED).unwrap_or_default();
        let is_scheduled = condition.status() == "True";
        if !is_scheduled && condition.reason() != UNSCHEDULABLE {
            return Ok(());
        }

        let mut key = POD_GROUPS.key(pod.namespace(), name);
        for _ in 0..MAX_GROUP_DEPTH {
            let group = self.objects.modify(&key, &mut |group| set_scheduled(group, is_scheduled)).await?;
            match group.as_ref().and_then(|group| group.spec().get("parentCompositePodGroupName").as_str()) {
                Some(parent) => key = COMPOSITE_POD_GROUPS.key(&key.namespace, parent),
                None => break,
            }
        }
        Ok(())
    }

    /// Removes the binding of an unschedulable pod of a workload, unless the template sets `nodeName`. Such a pod has no
    /// `managedFields` that would show this. Returns the pod as it is stored; after an error the binding stays.
    pub(super) async fn unbind_workload_pod(&self, key: &Key, pod: Object) -> Object {
        if !is_unschedulable(pod.pod_status())
            || !pod.meta().managed_fields().is_empty()
            || !self.has_unbound_template(&pod).await
        {
            return pod;
        }

        let node_name = self.node.node_name();
        let mut unbind = |stored: &mut Value| {
            view::meta(stored).uid() == pod.uid() && is_bound_in_vain(stored, node_name) && remove_binding(stored)
        };
        let written = self.objects.modify(key, &mut unbind).await.ok().flatten();

        // If the binding has stayed, the result may be a client's later write.
        written.filter(|stored| stored.uid() == pod.uid() && stored.pod_spec().node_name().is_empty()).unwrap_or(pod)
    }

    /// Returns whether the pod's controller exists and has a template without `nodeName`.
    async fn has_unbound_template(&self, pod: &Object) -> bool {
        let Some(owner) = pod.meta().controller() else { return false };
        let kind = owner.kind();
        let Some(resource) = RESOURCES.iter().find(|resource| resource.kind == kind) else { return false };

        let key = resource.key(pod.namespace(), owner.name());
        let Ok(Some(workload)) = self.objects.read(&key).await else { return false };
        let spec = workload.spec().get("template").view::<view::PodTemplateSpec>().spec();
        workload.uid() == owner.uid() && spec.is_set() && spec.node_name().is_empty()
    }
}

/// Returns whether a status disagrees with `spec.nodeName`.
pub(super) fn may_change_binding(spec: view::PodSpec<'_>, status: view::PodStatus<'_>) -> bool {
    if spec.node_name().is_empty() { is_scheduled(status) } else { is_unschedulable(status) }
}

fn is_scheduled(status: view::PodStatus<'_>) -> bool {
    status.condition(POD_SCHEDULED).is_some_and(|condition| condition.status() == "True")
}

/// Returns whether a pod is unschedulable and has never started.
fn is_unschedulable(status: view::PodStatus<'_>) -> bool {
    status.condition(POD_SCHEDULED).is_some_and(|condition| condition.reason() == UNSCHEDULABLE)
        && status.start_time().is_none()
}

/// Makes `spec.nodeName` agree with the condition `PodScheduled`, and returns whether it changed.
///
/// The registry binds a pod when it is created, which saves a write to flash for each pod that fits. That binding is
/// removed while the pod is unschedulable. A `nodeName` that a client may have set stays.
pub(super) fn update_binding(pod: &mut Value, node_name: &str) -> bool {
    let current = view::Pod::new(pod);
    if is_scheduled(current.status()) && current.spec().node_name().is_empty() {
        pod["spec"]["nodeName"] = node_name.into();
        return true;
    }

    // The owners show who has set `nodeName` only if they cover the write that created the pod.
    let is_owned = |field: &str| {
        current.meta().managed_fields().any(|entry| entry.get("fieldsV1").get("f:spec").get(field).is_set())
    };
    let is_own_binding = is_owned("f:containers") && !is_owned("f:nodeName");
    is_own_binding && is_bound_in_vain(pod, node_name) && remove_binding(pod)
}

/// Returns whether a pod of this node's API is bound to the node, although it is unschedulable and has never started.
fn is_bound_in_vain(pod: &Value, node_name: &str) -> bool {
    let current = view::Pod::new(pod);
    is_unschedulable(current.status())
        && current.spec().node_name() == node_name
        && !is_mirror_pod(pod)
        && !is_replica(pod)
}

fn remove_binding(pod: &mut Value) -> bool {
    pod["spec"].as_object_mut().is_some_and(|spec| spec.remove("nodeName").is_some())
}

/// Sets a group's `InitiallyScheduled` condition and returns whether it changed. It never changes from true to false,
/// so a group is written at most twice.
fn set_scheduled(group: &mut Value, is_scheduled: bool) -> bool {
    let kind = format!("{}InitiallyScheduled", view::Object::new(group).kind());
    let mut all = items(&group["status"]["conditions"]).to_vec();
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_own_binding_is_removed() {
        for (managers, is_removed) in [
            (json!([{"fieldsV1": {"f:spec": {"f:containers": {}}}}]), true),
            (json!([{"fieldsV1": {"f:spec": {"f:containers": {}, "f:nodeName": {}}}}]), false),
            (json!([{"fieldsV1": {"f:metadata": {"f:labels": {}}}}]), false),
            (Value::Null, false),
        ] {
            let mut pod = json!({
                "metadata": {"managedFields": managers}, "spec": {"nodeName": "node"},
                "status": {"conditions": [{"type": POD_SCHEDULED, "status": "False", "reason": UNSCHEDULABLE}]},
            });
            assert_eq!(update_binding(&mut pod, "node"), is_removed, "{pod}");
            assert_eq!(pod["spec"]["nodeName"].is_null(), is_removed, "{pod}");
        }
    }
}
