//! The claims of a StatefulSet. The retention policy is expressed as owner references for the garbage collector.

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference};
use serde_json::{Value, json};

use super::{Input, identity};
use crate::template::controller_reference;
use crate::{Kind, Plan, Target, Write};

const SET: Kind = Kind::of::<StatefulSet>();
const POD: Kind = Kind::of::<Pod>();
const CLAIM: Kind = Kind::of::<PersistentVolumeClaim>();

/// Returns each claim template with the name of its claim for an ordinal.
pub(super) fn of_ordinal<'a>(
    input: &Input<'a>,
    ordinal: usize,
) -> impl Iterator<Item = (&'a PersistentVolumeClaim, String)> + use<'a> {
    let set = input.set;
    templates(set).map(move |template| (template, format!("{}-{ordinal}", prefix(set, template))))
}

/// Returns whether the pod of an ordinal has to wait until one of its previous claims is gone.
pub(super) fn is_being_removed(input: &Input<'_>, ordinal: usize) -> bool {
    let pod = identity::pod_name(input, ordinal);
    of_ordinal(input, ordinal).filter_map(|(_, name)| input.claims.get(name.as_str()).copied()).any(|claim| {
        claim.deletion_timestamp.is_some() || owners(claim).any(|owner| owner.kind == POD.name && owner.name == pod)
    })
}

/// Creates the claims of an ordinal that do not exist.
pub(super) fn create_missing(input: &Input<'_>, ordinal: usize, plan: &mut Plan) {
    let set = input.set;
    for (template, name) in of_ordinal(input, ordinal).filter(|(_, name)| !input.claims.contains_key(name.as_str())) {
        let mut labels = template.metadata.labels.clone().unwrap_or_default();
        labels.extend(set.spec.selector.match_labels.clone().unwrap_or_default());
        let metadata = ObjectMeta {
            name: Some(name),
            namespace: set.metadata.namespace.clone(),
            labels: Some(labels),
            annotations: template.metadata.annotations.clone(),
            finalizers: template.metadata.finalizers.clone(),
            ..ObjectMeta::default()
        };
        let mut object = json!({"apiVersion": "v1", "kind": CLAIM.name, "metadata": metadata, "spec": template.spec});
        if Retention::new(set).deletes_with_set {
            object["metadata"]["ownerReferences"] = json!([controller_reference(SET, &set.metadata)]);
        }
        plan.writes.push(Write::Create { kind: CLAIM, object });
    }
}

/// Makes the owners of all claims agree with `persistentVolumeClaimRetentionPolicy`.
pub(super) fn update_owners(input: &Input<'_>, plan: &mut Plan) {
    let (set, retention) = (input.set, Retention::new(input.set));
    for (name, claim) in input.claims.iter().filter(|(_, claim)| claim.deletion_timestamp.is_none()) {
        let Some(ordinal) = templates(set).find_map(|it| identity::ordinal(&prefix(set, it), name)) else { continue };
        let pod = input.pods.get(&ordinal).map(|pod| &pod.metadata);
        let is_ours = |owner: &&OwnerReference| {
            [Some(&set.metadata), pod].into_iter().flatten().any(|ours| ours.uid.as_ref() == Some(&owner.uid))
        };
        let wanted = match pod {
            _ if owners(claim).any(|owner| !is_ours(&owner) && owner.controller == Some(true)) => None,
            Some(pod) if retention.deletes_with_pod && !input.ordinals.contains(&ordinal) => Some((POD, pod)),
            // A claim that no pod of this set has used is not adopted.
            None if !owners(claim).any(|owner| is_ours(&owner)) => None,
            _ => retention.deletes_with_set.then_some((SET, &set.metadata)),
        };
        let current = owners(claim).filter(is_ours).map(|owner| (Some(&owner.uid), owner.controller));
        if current.eq(wanted.map(|(_, it)| (it.uid.as_ref(), Some(true)))) {
            continue;
        }
        let others = owners(claim).filter(|owner| !is_ours(owner)).map(|owner| json!(owner));
        let references: Vec<Value> = others.chain(wanted.map(|(kind, it)| controller_reference(kind, it))).collect();
        let references = if references.is_empty() { Value::Null } else { references.into() };
        let patch = json!({"metadata": {"ownerReferences": references, "resourceVersion": claim.resource_version}});
        plan.writes.push(Write::Patch { target: Target::new(CLAIM, claim), patch });
    }
}

struct Retention {
    /// Whether `whenDeleted` is `Delete`.
    deletes_with_set: bool,
    /// Whether `whenScaled` is `Delete`.
    deletes_with_pod: bool,
}

impl Retention {
    fn new(set: &StatefulSet) -> Self {
        let policy = set.spec.persistent_volume_claim_retention_policy.as_ref();
        Self {
            deletes_with_set: policy.and_then(|policy| policy.when_deleted.as_deref()) == Some("Delete"),
            deletes_with_pod: policy.and_then(|policy| policy.when_scaled.as_deref()) == Some("Delete"),
        }
    }
}

fn templates(set: &StatefulSet) -> impl Iterator<Item = &PersistentVolumeClaim> {
    set.spec.volume_claim_templates.iter().flatten()
}

/// Returns the name of a template's claims without the ordinal.
fn prefix(set: &StatefulSet, template: &PersistentVolumeClaim) -> String {
    let [template, set] = [&template.metadata, &set.metadata].map(|it| it.name.as_deref().unwrap_or_default());
    format!("{template}-{set}")
}

fn owners(claim: &ObjectMeta) -> impl Iterator<Item = &OwnerReference> {
    claim.owner_references.iter().flatten()
}
