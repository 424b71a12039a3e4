//! Copies the extended resources of the cluster's Node to the node's own Node, against which the kubelet admits pods.

use husk_apiserver::extended_resources;
use serde_json::Value;

/// Gives `local` the extended resources in the capacity of `remote`, and no others. Returns whether it has changed.
pub(super) fn copy(remote: &Value, local: &mut Value) -> bool {
    let wanted = extended_resources(remote);
    let current = extended_resources(local);
    if wanted == current {
        return false;
    }

    for field in ["capacity", "allocatable"] {
        let Some(Value::Object(list)) = local["status"].get_mut(field) else { continue };
        list.retain(|name, _| !current.contains_key(name));
        list.extend(wanted.iter().map(|(name, amount)| (name.clone(), amount.to_string().into())));
    }
    true
}
