//! Replaces pod records that cannot be decoded. A pod that may have finished fails instead of running a second time.

use std::collections::HashMap;

use husk_api::{core_meta, core_spec};
use husk_apiserver::PODS;
use husk_core::io::PodUid;
use husk_core::record::{Interruption, PodRecord};
use husk_core::spec::RestartPolicy;
use husk_core::{Input, Instant, Node};
use husk_store::{Batch, Opened, Scope};
use k8s_openapi::api::core::v1::Pod;

use crate::pod_object;
use crate::status::state_loss;

/// Status message of such a pod. It marks the stored record, so it is part of the format and must not change.
const MESSAGE: &str = "The pod's record on the node is unreadable. The pod may have run, so it is not started again.";

/// Replaces or removes the unreadable records, and records the loss. Must be called on a thread that may block.
pub(crate) fn replace(opened: &mut Opened) {
    if opened.unreadable.is_empty() {
        return;
    }
    let objects = opened.store.list(Scope { resource: PODS.plural, namespace: None }).objects;
    let pods = objects.iter().filter_map(|object| pod_object::pod_of(&serde_json::from_slice(&object.body).ok()?));
    let pods: HashMap<String, Pod> = pods.filter_map(|pod| Some((pod.metadata.uid.clone()?, pod))).collect();

    let mut batch = Batch::new();
    let mut names = Vec::new();
    for uid in opened.unreadable.iter().map(|record| &record.uid) {
        let pod = pods.get(uid);
        names.push(pod.map(core_meta).map_or_else(|| uid.clone(), |meta| format!("{}/{}", meta.namespace, meta.name)));
        let record = pod.and_then(|pod| failed_record(pod, opened.now));
        batch = match &record {
            Some(record) => batch.record(uid, record.to_bytes()),
            None => batch.forget(uid),
        };
        opened.records.extend(record);
    }

    opened.records.sort_by_key(PodRecord::accepted);
    let description = format!("the records of these pods were unreadable: {}", names.join(", "));
    state_loss::record(&opened.store, opened.now, batch, &description);
}

/// Returns whether a record stands in for an unreadable one.
pub(super) fn is_replacement(record: &PodRecord) -> bool {
    record.status().message == MESSAGE
}

/// Returns the record of a failed pod, or `None` if the pod is meant to run continuously.
fn failed_record(pod: &Pod, now: Instant) -> Option<PodRecord> {
    let meta = core_meta(pod);
    let uid = PodUid::from(meta.uid.as_str());
    let mut spec = Some(core_spec(pod)).filter(|spec| spec.restart_policy != RestartPolicy::Always)?;
    // Only an admitted pod can be terminated.
    spec.placement = Default::default();

    let mut node = Node::default();
    node.handle(now, Input::Applied { meta, spec: Box::new(spec) });
    node.handle(now, Input::LimitExceeded { pod: uid.clone(), message: MESSAGE.into() });

    // A restored pod does not wait for the actions that nothing has performed.
    let mut restored = Node::default();
    restored.handle(now, Input::Restored { record: Box::new(node.record(&uid)?), after: Interruption::Reboot });
    restored.record(&uid)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn pod_fails_whatever_it_requests() {
        let limits = json!({"memory": "1Ti", "husk.dev/led": "1"});
        let spec = json!({
            "restartPolicy": "OnFailure", "nodeName": "edge-7", "nodeSelector": {"a": "b"}, "os": {"name": "linux"},
            "containers": [{"name": "app", "image": "app", "resources": {"limits": limits, "requests": limits}}],
        });
        let pod = pod_object::pod_of(&json!({"metadata": {"name": "a", "uid": "u"}, "spec": spec})).expect("a pod");
        let bytes = failed_record(&pod, Instant::ZERO).expect("a record").to_bytes();
        let record = PodRecord::from_bytes(&bytes).expect("valid");
        assert!(record.status().phase.is_terminal() && is_replacement(&record), "{record:?}");
    }
}
