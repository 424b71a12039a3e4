//! The pods that use claims, and the claims of their `ephemeral` volumes.

use std::collections::BTreeSet;
use std::sync::Arc;

use jiff::Timestamp;
use serde_json::{Value, json};

use super::object::{is_terminating, items, name, namespace, phase, text, uid};
use super::{Action, Object, Planner};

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
        let claim = |volume: &Value| match volume["persistentVolumeClaim"]["claimName"].as_str() {
            Some(claim) => Some((claim.to_owned(), None)),
            None => {
                let template = volume["ephemeral"].get("volumeClaimTemplate")?;
                Some((format!("{}-{}", name(pod), text(&volume["name"])), Some(template.clone())))
            }
        };
        let claims: Vec<_> = items(&pod["spec"]["volumes"]).iter().filter_map(claim).collect();
        if claims.is_empty() || is_terminating(pod) && pod["metadata"]["deletionGracePeriodSeconds"] == 0 {
            return None;
        }
        let metadata = json!({"namespace": namespace(pod), "name": name(pod), "uid": uid(pod)});
        Some(Self {
            pod: Arc::new(json!({"kind": "Pod", "metadata": metadata})),
            created: text(&pod["metadata"]["creationTimestamp"]).parse().ok(),
            is_pending: matches!(phase(pod), "" | "Pending"),
            is_terminating: is_terminating(pod),
            claims,
        })
    }

    pub(super) fn refers_to(&self, claim: &Value) -> bool {
        namespace(&self.pod) == namespace(claim) && self.claims.iter().any(|(known, _)| known == name(claim))
    }

    /// Returns whether the pod delays the removal of a deleted claim. A pod that was created after the deletion does
    /// not, because the kubelet does not start it.
    pub(super) fn protects(&self, claim: &Value) -> bool {
        let deleted = text(&claim["metadata"]["deletionTimestamp"]).parse::<Timestamp>().ok();
        let is_controller = |owner: &Value| owner["controller"] == true && owner["uid"] == uid(&self.pod);
        let is_owned = items(&claim["metadata"]["ownerReferences"]).iter().any(is_controller);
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
        let mut existing: BTreeSet<_> = snapshot.claims.iter().map(|claim| (namespace(claim), name(claim))).collect();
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
