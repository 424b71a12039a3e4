//! The revisions of a Deployment: creation of ReplicaSets, their annotations, and the history limit.

use husk_api::bundle::{DIGEST_ANNOTATION, MANIFEST_ANNOTATION};
use husk_api::view;
use serde_json::{Map, Value, json};

use super::{DESIRED_REPLICAS, MAX_REPLICAS, REVISION, Rollout, Set};
use crate::json::{self, text};
use crate::kinds::{DEPLOYMENT, REPLICA_SET};
use crate::template::{json_hash, json_reference};
use crate::{Propagation, Target, Write};

const HASH_LABEL: &str = "pod-template-hash";
const REVISION_HISTORY: &str = "deployment.kubernetes.io/revision-history";
/// Maximum length of the annotation [`REVISION_HISTORY`].
const MAX_HISTORY_LENGTH: usize = 2000;
/// Annotations that are not copied from a Deployment to its ReplicaSet.
const NOT_COPIED: [&str; 6] = [
    "kubectl.kubernetes.io/last-applied-configuration",
    "deprecated.deployment.rollback.to",
    REVISION,
    REVISION_HISTORY,
    DESIRED_REPLICAS,
    MAX_REPLICAS,
];
const MAX_NAME_LENGTH: usize = 253;
/// Number of collisions after which a ReplicaSet is recognized by its name alone. Without this limit, a template that
/// the API server alters, such as one with a field of a disabled feature, would create ReplicaSets without end.
const MAX_COLLISIONS: i64 = 8;

impl Rollout<'_> {
    /// Returns the index of the ReplicaSet that has the Deployment's template.
    pub(super) fn find_new_set(&self) -> Option<usize> {
        let template = &self.deployment["spec"]["template"];
        let equal = self.sets.iter().rposition(|set| is_same_template(&set.object["spec"]["template"], template));
        equal.or_else(|| {
            self.collision_count.filter(|count| *count >= MAX_COLLISIONS)?;
            let (name, _) = self.new_name_and_hash();
            self.sets.iter().position(|set| set.name() == name)
        })
    }

    fn new_name_and_hash(&self) -> (String, String) {
        let collisions = self.collision_count.and_then(|count| i32::try_from(count).ok());
        let hash = json_hash(&self.deployment["spec"]["template"], collisions);
        let prefix: String = json::name(self.deployment).chars().take(MAX_NAME_LENGTH - 1 - hash.len()).collect();
        (format!("{prefix}-{hash}"), hash)
    }

    fn next_revision(&self) -> i64 {
        self.old_sets().map(Set::revision).max().unwrap_or(0).saturating_add(1)
    }

    /// Returns the Deployment's annotations that are missing in `existing`. They include the change cause.
    fn copied_annotations(&self, existing: &Value) -> Map<String, Value> {
        let all = view::meta(self.deployment).annotations().iter();
        let missing = all.filter(|(key, value)| !NOT_COPIED.contains(key) && existing[*key] != *value);
        missing.map(|(key, value)| (key.into(), value.into())).collect()
    }

    /// Plans the creation of the ReplicaSet for the current template.
    pub(super) fn create_set(&mut self, replicas: i64) {
        let (name, hash) = self.new_name_and_hash();
        if self.sets.iter().any(|set| set.name() == name) || self.taken_name == Some(name.as_str()) {
            self.collision_count = Some(self.collision_count.unwrap_or(0) + 1);
            return;
        }
        if let Some(error) = self.context.create_error {
            if self.taken_name.is_none() {
                let message = format!("Failed to create new replica set {name:?}: {error}");
                self.set_progress("False", "ReplicaSetCreateError", &message);
            }
            return;
        }
        let revision = self.next_revision();
        let mut template = self.spec.template().to_value();
        let mut selector = self.spec.selector().to_value();
        template["metadata"]["labels"][HASH_LABEL] = hash.as_str().into();
        selector["matchLabels"][HASH_LABEL] = hash.into();
        let mut annotations = self.size_annotations();
        annotations[REVISION] = revision.to_string().into();
        json::merge_patch(&mut annotations, &self.copied_annotations(&Value::Null).into());
        let mut object = json!({
            "apiVersion": REPLICA_SET.api_version, "kind": REPLICA_SET.name,
            "metadata": {
                "name": name, "namespace": self.deployment["metadata"]["namespace"],
                "labels": template["metadata"]["labels"], "annotations": annotations,
                "ownerReferences": [json_reference(DEPLOYMENT, self.deployment)],
            },
            "spec": {"replicas": replicas, "selector": selector, "template": template},
        });
        json::set_counters(&mut object["spec"], &[("minReadySeconds", self.spec.min_ready_seconds().unwrap_or(0))]);
        self.plan.writes.push(Write::Create { kind: REPLICA_SET, object });
        if replicas > 0 {
            self.plan.normal("ScalingReplicaSet", format!("Scaled up replica set {name} from 0 to {replicas}"));
        }
        self.set_revision(revision);
        self.set_progress("True", "NewReplicaSetCreated", &format!("Created new replica set {name:?}"));
    }

    /// Gives the new ReplicaSet the highest revision, and the Deployment's annotations and `minReadySeconds`.
    pub(super) fn update_revision(&mut self, is_paused: bool) {
        let Some(set) = self.new_set() else { return };
        let (object, revision) = (set.object, set.revision().max(self.next_revision()));
        let existing = &object["metadata"]["annotations"];
        let mut annotations = self.copied_annotations(existing);
        let is_rollback = revision > set.revision();
        if is_rollback {
            annotations.insert(REVISION.into(), revision.to_string().into());
            if let Some(previous) = existing[REVISION].as_str() {
                annotations
                    .insert(REVISION_HISTORY.into(), history(text(&existing[REVISION_HISTORY]), previous).into());
            }
        }
        let min_ready = self.spec.min_ready_seconds();
        if !annotations.is_empty() || min_ready.unwrap_or(0) != set.spec().min_ready_seconds().unwrap_or(0) {
            let patch = json!({"metadata": {"annotations": annotations}, "spec": {"minReadySeconds": min_ready}});
            self.plan.writes.push(Write::Patch { target: Target::from_json(REPLICA_SET, object), patch });
        }
        self.share_manifest_annotations();
        let is_new_revision = self.set_revision(revision);
        if !is_paused && (is_new_revision || self.progress_reason().is_empty()) {
            self.set_progress("True", "FoundNewReplicaSet", &format!("Found new replica set {:?}", json::name(object)));
        }
    }

    /// Gives the old ReplicaSets the annotations that name the Deployment's manifest.
    ///
    /// `kubectl rollout undo` copies their annotations to the Deployment. With outdated ones, the agent would take the
    /// manifest for changed, and apply it again.
    fn share_manifest_annotations(&mut self) {
        let mut writes = Vec::new();
        for set in self.old_sets() {
            let mut annotations = self.copied_annotations(&set.object["metadata"]["annotations"]);
            annotations.retain(|key, _| [MANIFEST_ANNOTATION, DIGEST_ANNOTATION].contains(&key.as_str()));

            if !annotations.is_empty() {
                let patch = json!({"metadata": {"annotations": annotations}});
                writes.push(Write::Patch { target: Target::from_json(REPLICA_SET, set.object), patch });
            }
        }
        self.plan.writes.append(&mut writes);
    }

    /// Records the current revision in the Deployment. Returns whether it has changed.
    fn set_revision(&mut self, revision: i64) -> bool {
        let revision = revision.to_string();
        let is_changed = view::meta(self.deployment).annotations().get(REVISION) != Some(revision.as_str());
        if is_changed {
            let patch = json!({"metadata": {"annotations": {REVISION: revision}}});
            self.plan.writes.push(Write::Patch { target: Target::from_json(DEPLOYMENT, self.deployment), patch });
        }
        is_changed
    }

    /// Deletes the oldest empty ReplicaSets beyond `revisionHistoryLimit`.
    pub(super) fn trim_history(&mut self) {
        let Some(limit) = self.spec.revision_history_limit() else { return };
        let old: Vec<_> = self.old_sets().filter(|set| !json::is_deleted(set.object)).collect();
        let surplus = old.iter().take(old.len().saturating_sub(usize::try_from(limit).unwrap_or(usize::MAX)));
        let empty = surplus.filter(|set| set.replicas == 0 && !set.has_running_pods());
        let targets: Vec<_> = empty.map(|set| Target::from_json(REPLICA_SET, set.object)).collect();
        let delete = |target| Write::Delete { target, propagation: Propagation::Background };
        self.plan.writes.extend(targets.into_iter().map(delete));
    }
}

/// Returns whether two templates are equal apart from the hash label.
fn is_same_template(a: &Value, b: &Value) -> bool {
    let metadata = |template: &Value| {
        let mut metadata = template["metadata"].clone();
        json::merge_patch(&mut metadata, &json!({"labels": {HASH_LABEL: null}, "annotations": {}}));
        metadata
    };
    json::is_equivalent(&a["spec"], &b["spec"]) && metadata(a) == metadata(b)
}

/// Appends a revision to a comma-separated list, and drops the oldest ones that do not fit.
fn history(mut list: &str, revision: &str) -> String {
    while !list.is_empty() && list.len() + 1 + revision.len() > MAX_HISTORY_LENGTH {
        list = list.split_once(',').map_or("", |(_, rest)| rest);
    }
    if list.is_empty() { revision.into() } else { format!("{list},{revision}") }
}
