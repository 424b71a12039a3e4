//! Lets `husk apply` detect that a module has changed although its path has not, and pins pods to stored modules.
//!
//! An object's annotation records the digests that its pods were started for. On a pod, it makes the node run the stored
//! copies instead of the files. It is put on a pod template only when that starts new pods anyway, so that a workload is
//! never restarted merely to record its digests.

mod store;

use std::collections::BTreeMap;

use husk_api::manifest::template_path;
use husk_api::modules::MODULES_ANNOTATION;
use serde_json::Value;

use self::store::has_image_paths;
use super::connection::{Agent, ApiRequest, Server};
use super::failure::{Cause, Failure};
use super::output::text;
use super::query::Query;
use super::resources::items;
use super::upload::Upload;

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

/// The images of an object that are paths on this machine.
pub(super) struct Modules {
    server: Server,
    /// The digests to record. An unreadable image keeps its recorded one, so that its pods keep running.
    current: Digests,
    /// The `imageID`s of pods that open the paths. That of a directory covers only its modules, unlike its stored copy's.
    ids: Digests,
    /// The images that the node stores.
    uploads: Vec<Upload>,
    /// Whether new pods can start only from stored copies, because the node would not open one of the paths.
    pub(super) are_required: bool,
}

impl Modules {
    /// Adds the annotation to the metadata of an object that is about to be applied. `live` is the object on the server.
    pub(super) async fn annotate(
        &self,
        agent: &Agent,
        object: &mut Value,
        live: Option<&Value>,
    ) -> Result<ModuleChange, Failure> {
        if self.current.is_empty() {
            return Ok(ModuleChange::None);
        }

        let recorded = live.and_then(recorded_digests);
        let has_changed = match (&recorded, live) {
            (Some(recorded), _) => recorded.iter().any(|(path, digest)| self.is_outdated(path, digest)),
            // The path may name another file on a remote node, so pods that can open it are left alone.
            (None, Some(live)) if self.server == Server::Remote => {
                live["kind"] == "CronJob" || container_statuses(agent, live).await?.iter().any(|it| self.is_awaited(it))
            }
            // Another client has created the object.
            (None, Some(live)) => {
                running_images(agent, live).await?.iter().any(|(path, id)| self.is_outdated(path, id))
            }
            (None, None) => false,
        };
        if has_changed || self.are_required || recorded.is_some() || live.is_none() {
            set_annotation(object, &self.annotation());
        }

        let Some(live) = live.filter(|_| has_changed) else { return Ok(ModuleChange::None) };
        if matches!(text(&live["kind"]), "Job" | "Pod" | "ReplicaSet" | "ReplicationController") {
            // The pods may have started after the module changed, and a Job must not run twice for one module.
            let images = running_images(agent, live).await?;
            if !self.are_all_in(&images) || images.iter().any(|(path, id)| self.is_outdated(path, id)) {
                return Ok(ModuleChange::NeedsReplacement);
            }
        }
        Ok(ModuleChange::Applied)
    }

    /// Returns the object with the current digests in its pod template, or `None` if it has them or needs none.
    pub(super) fn pinned(&self, object: &Value, change: ModuleChange) -> Option<Value> {
        let before = template_annotation(object);
        let must_change = change != ModuleChange::None && (has_rollouts(text(&object["kind"])) || before.is_some());
        let annotation = self.annotation();
        if (self.uploads.is_empty() && !must_change) || before == Some(annotation.as_str()) {
            return None;
        }

        let mut object = object.clone();
        set_annotation(template_mut(&mut object)?, &annotation);
        Some(object)
    }

    fn annotation(&self) -> String {
        serde_json::json!(self.current).to_string()
    }

    fn is_outdated(&self, path: &str, digest: &str) -> bool {
        self.current.get(path).is_some_and(|current| current != digest)
            && self.ids.get(path).is_none_or(|id| id != digest)
    }

    /// Returns whether a container cannot start because the node lacks one of these modules.
    fn is_awaited(&self, status: &Value) -> bool {
        let reason = text(&status["state"]["waiting"]["reason"]);
        self.current.contains_key(text(&status["image"]))
            && matches!(reason, "ErrImagePull" | "ImagePullBackOff" | "ErrImageNeverPull")
    }

    fn are_all_in(&self, images: &[(String, String)]) -> bool {
        self.current.keys().all(|path| images.iter().any(|(name, _)| name == path))
    }
}

/// Copies the annotation of a pod template from the object on the server. Omitting it would start a rollout.
pub(super) fn keep_template_annotation(object: &mut Value, live: Option<&Value>) {
    // Replacing the last path starts a rollout anyway, and the annotation would keep its module stored for ever.
    let live = live.filter(|live| has_image_paths(object) || !has_image_paths(live));

    if let Some(value) = live.and_then(template_annotation)
        && let Some(template) = template_mut(object)
    {
        set_annotation(template, value);
    }
}

/// Returns whether a cause of a failed apply is a conflict over the annotation, which `kubectl rollout undo` writes too.
pub(super) fn is_annotation_conflict(cause: &Cause) -> bool {
    let parent = cause.field.strip_suffix(MODULES_ANNOTATION);
    cause.reason == "FieldManagerConflict" && parent.is_some_and(|parent| parent.ends_with(".metadata.annotations."))
}

/// Returns the pod template of a workload.
pub(super) fn template(object: &Value) -> Option<&Value> {
    template_path(text(&object["kind"]))?.split('.').try_fold(object, |value, key| value.get(key))
}

fn template_mut(object: &mut Value) -> Option<&mut Value> {
    let path = template_path(text(&object["kind"]))?;
    path.split('.').try_fold(object, |value, key| value.get_mut(key)).filter(|template| template.is_object())
}

fn has_rollouts(kind: &str) -> bool {
    matches!(kind, "DaemonSet" | "Deployment" | "StatefulSet")
}

/// Returns the digests that an object's pods were started for. Those of the template prevail, because an undo may
/// restore only the template.
fn recorded_digests(live: &Value) -> Option<Digests> {
    let annotations = [annotation(live), template_annotation(live)].into_iter().flatten();
    let digests = annotations.filter_map(|json| serde_json::from_str::<Digests>(json).ok());
    digests.reduce(|own, of_template| own.into_iter().chain(of_template).collect())
}

fn annotation(object: &Value) -> Option<&str> {
    object["metadata"]["annotations"][MODULES_ANNOTATION].as_str()
}

fn template_annotation(object: &Value) -> Option<&str> {
    annotation(template(object)?)
}

/// Sets the annotation on a valid object or pod template.
fn set_annotation(object: &mut Value, value: &str) {
    object["metadata"]["annotations"][MODULES_ANNOTATION] = value.into();
}

/// Returns the name and the `imageID` of each started container of a pod, or of a workload's pods.
async fn running_images(agent: &Agent, live: &Value) -> Result<Vec<(String, String)>, Failure> {
    let statuses = container_statuses(agent, live).await?;
    let images = statuses.iter().map(|status| (text(&status["image"]), text(&status["imageID"])));
    Ok(images.filter(|(_, id)| !id.is_empty()).map(|(name, id)| (name.to_owned(), id.to_owned())).collect())
}

/// Returns the status of each container of a pod, or of a workload's pods.
async fn container_statuses(agent: &Agent, live: &Value) -> Result<Vec<Value>, Failure> {
    let pods = match template_path(text(&live["kind"])) {
        Some(_) => selected_pods(agent, live).await?,
        None => vec![live.clone()],
    };

    let lists =
        pods.iter().flat_map(|pod| ["initContainerStatuses", "containerStatuses"].map(|list| &pod["status"][list]));
    Ok(lists.flat_map(items).cloned().collect())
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
