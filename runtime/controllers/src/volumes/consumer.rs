//! The pods that use claims, and the claims of their `ephemeral` volumes.

use std::collections::BTreeSet;
use std::sync::Arc;

use husk_api::{object, view};
use jiff::Timestamp;
use serde_json::{Value, json};

use super::object::{name, namespace, uid};
use super::{Action, Object, Planner};
use crate::json::time;
use crate::order;

/// The properties of a pod that affect its claims.
#[derive(Debug, PartialEq)]
pub struct Consumer {
    /// The pod's kind and identifying metadata.
    pod: Object,
    created: Option<Timestamp>,
    is_pending: bool,
    is_terminating: bool,
    /// The name of each claim, and its template if it belongs to an `ephemeral` volume.
    claims: Vec<(String, Option<Value>)>,
}

impl Consumer {
    /// Returns `None` for a pod that has no claims, and for a deleted pod that the node has terminated.
    pub fn from_pod(pod: &Value) -> Option<Self> {
        let pod = view::Pod::new(pod);
        Self::new(pod.meta(), pod.spec(), pod.status().phase())
    }

    /// Like [`from_pod`](Self::from_pod), without decoding the pod.
    pub fn from_stored(pod: &object::Object) -> Option<Self> {
        Self::new(pod.meta(), pod.pod_spec(), pod.phase())
    }

    fn new(meta: view::ObjectMeta<'_>, spec: view::PodSpec<'_>, phase: &str) -> Option<Self> {
        let claim = |volume: view::Volume<'_>| match volume.persistent_volume_claim().claim_name() {
            "" => {
                let template = volume.ephemeral().volume_claim_template();
                template.is_set().then(|| (format!("{}-{}", meta.name(), volume.name()), Some(template.to_value())))
            }
            claim => Some((claim.to_owned(), None)),
        };
        let claims: Vec<_> = spec.volumes().filter_map(claim).collect();
        if claims.is_empty() || meta.is_terminating() && meta.deletion_grace_period_seconds() == Some(0) {
            return None;
        }

        let metadata = json!({"namespace": meta.namespace(), "name": meta.name(), "uid": meta.uid()});
        Some(Self {
            pod: Arc::new(json!({"kind": "Pod", "metadata": metadata})),
            created: time(meta.creation_timestamp()),
            is_pending: matches!(phase, "" | "Pending"),
            is_terminating: meta.is_terminating(),
            claims,
        })
    }

    pub(super) fn refers_to(&self, claim: &Value) -> bool {
        namespace(&self.pod) == namespace(claim) && self.claims.iter().any(|(known, _)| known == name(claim))
    }

    /// Returns whether the pod delays the removal of a deleted claim. A pod that was created after the deletion does
    /// not, because the kubelet does not start it.
    pub(super) fn protects(&self, claim: &Value) -> bool {
        let deleted = time(view::meta(claim).deletion_timestamp());
        let is_owned = view::meta(claim).controller().is_some_and(|owner| owner.uid() == uid(&self.pod));
        // As in upstream's `VolumeIsForPod`, an `ephemeral` volume uses only a claim that its pod controls.
        let is_used =
            self.claims.iter().any(|(known, template)| known == name(claim) && (template.is_none() || is_owned));
        is_used && self.refers_to(claim) && (!self.is_pending || self.created < deleted)
    }
}

impl Planner<'_> {
    /// Creates the missing claims of `ephemeral` volumes. The garbage collector deletes them with their pods.
    pub(super) fn create_ephemeral_claims(&mut self) {
        let snapshot = self.snapshot;
        let mut existing: BTreeSet<_> =
            order::tree(snapshot.claims.iter().map(|claim| (namespace(claim), name(claim))));
        for consumer in snapshot.consumers.iter().filter(|consumer| !consumer.is_terminating) {
            let pod = &consumer.pod;
            for (claim_name, template) in &consumer.claims {
                let Some(template) = template else { continue };
                if !existing.insert((namespace(pod), claim_name.as_str())) {
                    continue;
                }
                let mut claim = template.clone();
                (claim["apiVersion"], claim["kind"]) = ("v1".into(), "PersistentVolumeClaim".into());
                let metadata = &mut claim["metadata"];
                (metadata["namespace"], metadata["name"]) = (namespace(pod).into(), claim_name.as_str().into());
                metadata["ownerReferences"] = json!([{
                    "apiVersion": "v1",
                    "kind": "Pod",
                    "name": name(pod),
                    "uid": uid(pod),
                    "controller": true,
                    "blockOwnerDeletion": true,
                }]);
                self.step(pod, Action::Create(claim));
            }
        }
    }
}
