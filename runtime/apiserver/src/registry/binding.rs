//! The binding subresource, through which a scheduler assigns a pod to a node.

use husk_api::json::{is_terminating, items, name};
use husk_api::{RawObject, view};
use husk_core::reasons::POD_SCHEDULED;
use serde_json::{Value, json};

use crate::metadata::now;
use crate::registry::candidate::{Desired, Ownership, preconditions};
use crate::registry::incoming::{self, Origin, apply_path_identity};
use crate::registry::live::Live;
use crate::registry::managed::FieldManager;
use crate::registry::{ObjectRef, Registry, WriteOptions, update};
use crate::resources::{BINDINGS, PODS, put};
use crate::status::ApiError;

impl Registry {
    /// Sets the `spec.nodeName` of a pod that has none. Returns warnings for the client.
    pub(crate) async fn bind(
        &self,
        target: ObjectRef<'_>,
        binding: &RawObject,
        options: &WriteOptions,
    ) -> Result<Vec<String>, ApiError> {
        let (decoded, mut warnings) = incoming::read(&BINDINGS, binding, Origin::Body, options.field_validation)?;
        let mut binding = decoded.object;
        if name(&binding) != target.name {
            return Err(ApiError::bad_request("name in URL does not match name in Binding object"));
        }
        apply_path_identity(&BINDINGS, &mut binding, target.namespace, target.name)?;

        let errors = (BINDINGS.strategy.validate)(&binding, self.node_info());
        if !errors.is_empty() {
            return Err(ApiError::invalid_in(&BINDINGS, &binding, errors));
        }

        let desired = |live: &Live| -> Result<Desired, ApiError> {
            preconditions(&PODS, target.name, &live.object, &binding)?;
            check_unbound(&live.object)?;

            let mut pod = live.object.clone();
            pod["spec"]["nodeName"] = binding["target"]["name"].clone();

            // Upstream records no owner. Without one, the agent would unbind a pod that does not fit.
            let mut owners = live.owners.clone();
            FieldManager::new(target, options).record_update(&live.object, &pod, &mut owners);

            copy_metadata(&binding, &mut pod);
            set_scheduled(&mut pod["status"]);
            Ok(Desired { raw: RawObject { value: pod, repeated: Vec::new() }, ownership: Ownership::Known(owners) })
        };
        Box::pin(update::change(self, target, options, &desired)).await?;

        let node = &self.node_info().node_name;
        if binding["target"]["name"] != node.as_str() {
            warnings.push(format!("target.name: it has no effect: the pod can run only on this node, {node:?}"));
        }
        Ok(warnings)
    }
}

/// Fails with a conflict unless the pod is waiting for a node.
fn check_unbound(pod: &Value) -> Result<(), ApiError> {
    let spec = view::Pod::new(pod).spec();
    let why = match spec.node_name() {
        _ if is_terminating(pod) => "is being deleted, cannot be assigned to a host".to_owned(),
        "" if spec.scheduling_gates().is_empty() => return Ok(()),
        "" => "has non-empty .spec.schedulingGates".to_owned(),
        node => format!("is already assigned to node {node:?}"),
    };
    Err(ApiError::conflict(&BINDINGS, name(pod), &format!("pod {} {why}", name(pod))))
}

fn copy_metadata(binding: &Value, pod: &mut Value) {
    for map in ["annotations", "labels"] {
        for (key, value) in binding["metadata"][map].as_object().into_iter().flatten() {
            pod["metadata"][map][key] = value.clone();
        }
    }
}

fn set_scheduled(status: &mut Value) {
    let scheduled = json!({"type": POD_SCHEDULED, "status": "True", "lastTransitionTime": now().to_string()});
    let mut conditions = items(&status["conditions"]).to_vec();
    match conditions.iter_mut().find(|condition| condition["type"] == POD_SCHEDULED) {
        Some(condition) => *condition = scheduled,
        None => conditions.push(scheduled),
    }

    status["conditions"] = conditions.into();
    put(status, "nominatedNodeName", Value::Null);
}
