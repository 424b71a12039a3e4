//! Finds the pod that a Deployment will create once an old one has gone. In a cluster, replication does the hand-over.

use anyhow::Result;
use husk_api::internal::json::{is_terminating, items};
use husk_api::k8s;
use husk_api::replica::HAND_OVER;
use husk_apiserver::{DEPLOYMENTS, Objects, REPLICA_SETS, Resource, Shared};
use serde_json::Value;

use crate::messages::meta;

/// Returns the successor of a terminating pod that asks for a hand-over, if a rollout has deleted it.
pub(super) async fn successor(objects: &Objects, pod: &Value) -> Result<Option<Shared>> {
    let is_requested = pod["metadata"]["annotations"][HAND_OVER].as_str().is_some_and(|value| value != "false");
    let is_urgent =
        pod["metadata"]["deletionGracePeriodSeconds"].as_i64() < pod["spec"]["terminationGracePeriodSeconds"].as_i64();
    if !is_requested || is_urgent {
        return Ok(None);
    }

    let Some(replica_set) = owner(objects, pod, &REPLICA_SETS).await? else { return Ok(None) };
    let Some(deployment) = owner(objects, &replica_set, &DEPLOYMENTS).await? else { return Ok(None) };
    if replica_set["spec"]["replicas"] != 0 || deployment["spec"]["replicas"] == 0 {
        return Ok(None);
    }

    let mut next = deployment["spec"]["template"].clone();
    next["metadata"]["name"] = meta(pod, "name").into();
    next["metadata"]["namespace"] = meta(pod, "namespace").into();
    // Preparations are cached by uid, so each change of the Deployment needs another one.
    next["metadata"]["uid"] = format!("{}-{}", meta(pod, "uid"), deployment["metadata"]["generation"]).into();
    next["spec"]["nodeName"] = pod["spec"]["nodeName"].clone();

    let Ok(mut next) = husk_api::from_json::<k8s::Pod>(&next) else { return Ok(None) };
    husk_api::default_pod(&mut next);
    Ok(Some(serde_json::to_value(next)?.into()))
}

/// Returns the controller of an object, if it is of this resource and is not being deleted.
async fn owner(objects: &Objects, object: &Value, resource: &Resource) -> Result<Option<Shared>> {
    let references = items(&object["metadata"]["ownerReferences"]);
    let Some(reference) = references.iter().find(|it| it["controller"] == true) else { return Ok(None) };

    let key = resource.key(meta(object, "namespace"), reference["name"].as_str().unwrap_or_default());
    Ok(objects.get(&key).await?.filter(|owner| reference["uid"] == meta(owner, "uid") && !is_terminating(owner)))
}
