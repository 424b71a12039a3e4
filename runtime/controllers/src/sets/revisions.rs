//! ControllerRevisions in the form that `kubectl rollout history` and `kubectl rollout undo` read.
//!
//! The data of a revision is the strategic merge patch that restores its template.

use k8s_openapi::api::apps::v1::ControllerRevision;
use k8s_openapi::api::core::v1::PodTemplateSpec;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde_json::{Value, json};

use crate::template::{controller_reference, template_hash};
use crate::{Context, Kind, Plan, Propagation, Target, Write, order};

/// Label of a pod that identifies its revision.
pub(crate) const REVISION_LABEL: &str = "controller-revision-hash";
/// An annotation that is not copied to revisions, because it would double their size.
const LAST_APPLIED: &str = "kubectl.kubernetes.io/last-applied-configuration";
/// Maximum length of the owner's name in the name of a revision.
const MAX_PREFIX: usize = 223;
/// Default of `revisionHistoryLimit`.
const DEFAULT_LIMIT: i32 = 10;

/// The revisions of a DaemonSet or a StatefulSet.
pub(crate) struct History<'a> {
    pub(crate) kind: Kind,
    pub(crate) owner: &'a ObjectMeta,
    pub(crate) revisions: &'a [ControllerRevision],
    /// Label of a revision that contains its hash.
    pub(crate) hash_label: &'static str,
}

/// The revision of the owner's present template.
pub(crate) struct Latest {
    pub(crate) name: String,
    pub(crate) hash: String,
    /// The new value of `status.collisionCount`.
    pub(crate) collisions: i32,
    /// Whether pods may be changed: the revision is stored or planned, and the owner is not being deleted.
    pub(crate) is_usable: bool,
}

impl History<'_> {
    /// Returns the revision of `template`, and plans the write that creates it or gives it the highest number.
    pub(crate) fn update(
        &self,
        context: Context<'_>,
        template: &PodTemplateSpec,
        mut collisions: i32,
        plan: &mut Plan,
    ) -> Latest {
        let mut data = json!({"spec": {"template": template}});
        data["spec"]["template"]["$patch"] = "replace".into();
        let highest = self.revisions.iter().map(number).max().unwrap_or(0);
        let next = highest.saturating_add(1);
        let is_live = self.owner.deletion_timestamp.is_none();
        if let Some(equal) = self.revisions.iter().filter(|it| it.data.0 == data).max_by_key(|it| number(it)) {
            if number(equal) < highest && is_live {
                plan.writes.push(Write::Patch { target: target(equal), patch: json!({"revision": next}) });
            }
            return Latest { name: name(equal).into(), hash: self.hash(equal).into(), collisions, is_usable: is_live };
        }
        let owner_name = self.owner.name.as_deref().unwrap_or_default();
        let prefix = owner_name.get(..MAX_PREFIX).unwrap_or(owner_name);
        let is_usable = is_live && context.create_error.is_none();
        let latest = loop {
            let hash = template_hash(template, Some(collisions));
            let name = format!("{prefix}-{hash}");
            if self.find(&name).is_none() {
                break Latest { name, hash, collisions, is_usable };
            }
            collisions = collisions.wrapping_add(1);
        };
        if is_usable {
            plan.writes.push(self.create(&latest, data, next));
        }
        latest
    }

    /// Returns the revision with the given name.
    pub(crate) fn find(&self, wanted: &str) -> Option<&ControllerRevision> {
        self.revisions.iter().find(|revision| name(revision) == wanted)
    }

    /// Deletes the oldest revisions above the limit. Those whose name or hash is in `in_use` do not count.
    pub(crate) fn prune(&self, limit: Option<i32>, in_use: &[&str], plan: &mut Plan) {
        let is_used = |it: &ControllerRevision| in_use.contains(&name(it)) || in_use.contains(&self.hash(it));
        let mut unused: Vec<_> =
            self.revisions.iter().filter(|it| !is_used(it) && it.metadata.deletion_timestamp.is_none()).collect();
        order::sort_by_key(&mut unused, |revision| number(revision));
        let limit = usize::try_from(limit.unwrap_or(DEFAULT_LIMIT)).unwrap_or(usize::MAX);
        for revision in &unused[..unused.len().saturating_sub(limit)] {
            plan.writes.push(Write::Delete { target: target(revision), propagation: Propagation::Background });
        }
    }

    fn hash<'r>(&self, revision: &'r ControllerRevision) -> &'r str {
        let label = revision.metadata.labels.as_ref().and_then(|labels| labels.get(self.hash_label));
        label.map_or_else(|| name(revision).rsplit('-').next().unwrap_or_default(), String::as_str)
    }

    fn create(&self, latest: &Latest, data: Value, number: i64) -> Write {
        // kubectl finds the revisions with the owner's selector, which the template's labels match.
        let mut labels = data["spec"]["template"]["metadata"]["labels"].clone();
        labels[self.hash_label] = latest.hash.as_str().into();
        let mut metadata = json!({
            "name": latest.name, "namespace": self.owner.namespace, "labels": labels,
            "ownerReferences": [controller_reference(self.kind, self.owner)],
        });
        for (key, value) in self.owner.annotations.iter().flatten().filter(|(key, _)| *key != LAST_APPLIED) {
            metadata["annotations"][key] = value.as_str().into();
        }
        let object = json!({
            "apiVersion": "apps/v1", "kind": "ControllerRevision", "metadata": metadata, "data": data, "revision": number,
        });
        Write::Create { kind: Kind::of::<ControllerRevision>(), object }
    }
}

/// Returns the pod template that a revision restores.
pub(crate) fn template_of(revision: &ControllerRevision) -> Option<PodTemplateSpec> {
    let mut template = revision.data.0.pointer("/spec/template")?.clone();
    template.as_object_mut()?.remove("$patch");
    husk_api::from_json(&template).ok()
}

fn name(revision: &ControllerRevision) -> &str {
    revision.metadata.name.as_deref().unwrap_or_default()
}

fn number(revision: &ControllerRevision) -> i64 {
    revision.revision.unwrap_or(0)
}

fn target(revision: &ControllerRevision) -> Target {
    Target::new(Kind::of::<ControllerRevision>(), &revision.metadata)
}
