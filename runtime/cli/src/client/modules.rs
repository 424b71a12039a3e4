//! Lets `husk apply` detect that a module has changed although its path has not.
//!
//! An object's annotation records the digests that its pods were started for. The same annotation is put on a pod template
//! only to start a rollout, so that a workload is never restarted merely to record its digests.

use std::collections::BTreeMap;
use std::path::Path;

use husk_api::manifest::{Entry, template_path};
use husk_engine::Image;
use serde_json::Value;

use super::connection::{Agent, ApiRequest};
use super::failure::Failure;
use super::output::text;
use super::query::Query;
use super::resources::items;
use crate::out::{err, printable};

/// The annotation that holds [`Digests`] as JSON.
const ANNOTATION: &str = "husk.dev/modules";

/// The digest of each image that is a file or a directory, by path.
type Digests = BTreeMap<String, String>;

/// The effect that the local modules have on an object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ModuleChange {
    /// No module has changed.
    None,
    /// A module has changed, and applying the object is enough to run it.
    Applied,
    /// A module has changed, and the object must be deleted and created again, because its kind has no rollouts.
    NeedsReplacement,
}

/// Adds the annotations to an object that is about to be applied. `live` is the object on the server.
pub(super) async fn annotate(agent: &Agent, object: &mut Value, live: Option<&Value>) -> Result<ModuleChange, Failure> {
    let recorded: Option<Digests> = live.and_then(|live| serde_json::from_str(annotation(live)?).ok());
    let current = local_digests(object, recorded.as_ref());
    if current.is_empty() {
        return Ok(ModuleChange::None);
    }

    let is_outdated = |path: &str, digest: &str| current.get(path).is_some_and(|current| current != digest);
    let has_changed = match (&recorded, live) {
        (Some(recorded), _) => recorded.iter().any(|(path, digest)| is_outdated(path, digest)),
        // Another client has created the object.
        (None, Some(live)) => running_images(agent, live).await?.iter().any(|(path, id)| is_outdated(path, id)),
        (None, None) => false,
    };

    let digests = serde_json::to_string(&current).map_err(Failure::other)?;
    if has_changed || recorded.is_some() || live.is_none() {
        set_annotation(object, &digests);
    }

    let Some(live) = live.filter(|_| has_changed) else { return Ok(ModuleChange::None) };
    match text(&live["kind"]) {
        "DaemonSet" | "Deployment" | "StatefulSet" => set_annotation(&mut object["spec"]["template"], &digests),
        "Job" | "Pod" | "ReplicaSet" | "ReplicationController" => {
            // The pods may have started after the module changed, and a Job must not run twice for one module.
            let images = running_images(agent, live).await?;
            let has_all = current.keys().all(|path| images.iter().any(|(name, _)| name == path));
            if !has_all || images.iter().any(|(path, id)| is_outdated(path, id)) {
                return Ok(ModuleChange::NeedsReplacement);
            }
        }
        _ => {}
    }
    Ok(ModuleChange::Applied)
}

/// Copies the annotation of a pod template from the object on the server. Omitting it would start a rollout.
pub(super) fn keep_template_annotation(object: &mut Value, live: Option<&Value>) {
    if let Some(value) = live.and_then(|live| annotation(&live["spec"]["template"]))
        && object["spec"]["template"].is_object()
    {
        set_annotation(&mut object["spec"]["template"], value);
    }
}

fn annotation(object: &Value) -> Option<&str> {
    object["metadata"]["annotations"][ANNOTATION].as_str()
}

/// Sets the annotation on a valid object or pod template.
fn set_annotation(object: &mut Value, value: &str) {
    object["metadata"]["annotations"][ANNOTATION] = value.into();
}

/// Returns the digests of an object's local images. An unreadable one keeps its recorded digest, so that its pods keep
/// running.
fn local_digests(object: &mut Value, recorded: Option<&Digests>) -> Digests {
    let mut digests = Digests::new();
    Entry::visit_images(object, &mut |_, path| {
        if !Path::new(path).is_absolute() || digests.contains_key(path) {
            return;
        }

        match (Image::open(&*path), recorded.and_then(|recorded| recorded.get(path))) {
            (Ok(image), _) => _ = digests.insert(path.clone(), image.id().to_owned()),
            (Err(error), Some(digest)) => {
                err(format_args!("Warning: {}; its pods are not restarted", printable(&error.to_string())));
                digests.insert(path.clone(), digest.clone());
            }
            (Err(_), None) => {}
        }
    });
    digests
}

/// Returns the name and the `imageID` of each started container of a pod, or of a workload's pods.
async fn running_images(agent: &Agent, live: &Value) -> Result<Vec<(String, String)>, Failure> {
    let pods = match template_path(text(&live["kind"])) {
        Some(_) => selected_pods(agent, live).await?,
        None => vec![live.clone()],
    };

    let lists =
        pods.iter().flat_map(|pod| ["initContainerStatuses", "containerStatuses"].map(|list| &pod["status"][list]));
    let images = lists.flat_map(items).map(|status| (text(&status["image"]), text(&status["imageID"])));
    Ok(images.filter(|(_, id)| !id.is_empty()).map(|(name, id)| (name.to_owned(), id.to_owned())).collect())
}

/// Returns the pods of a workload. A CronJob has none that could be restarted.
async fn selected_pods(agent: &Agent, workload: &Value) -> Result<Vec<Value>, Failure> {
    let Some(labels) = workload["spec"]["template"]["metadata"]["labels"].as_object() else { return Ok(Vec::new()) };
    let selector: Vec<String> = labels.iter().map(|(key, value)| format!("{key}={}", text(value))).collect();

    let path = format!("/api/v1/namespaces/{}/pods", text(&workload["metadata"]["namespace"]));
    let query = Query::default().with("labelSelector", selector.join(","));
    let list = agent.json(ApiRequest::get(path).query(query)).await?;

    let is_owned = |pod: &&Value| items(&pod["metadata"]["ownerReferences"]).iter().any(|owner| owns(workload, owner));
    Ok(items(&list["items"]).iter().filter(is_owned).cloned().collect())
}

/// Returns whether a pod's owner reference names the workload, or one of a Deployment's ReplicaSets.
fn owns(workload: &Value, owner: &Value) -> bool {
    if workload["kind"] != "Deployment" {
        return owner["uid"] == workload["metadata"]["uid"];
    }

    let deployment = text(&owner["name"]).rsplit_once('-').map(|(name, _hash)| name);
    owner["kind"] == "ReplicaSet" && deployment == workload["metadata"]["name"].as_str()
}
