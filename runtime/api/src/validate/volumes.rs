//! Validation of a pod's volumes: their names, and that each has exactly one source.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::core::v1 as k8s;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

use super::errors::{ErrorKind, Errors, Path};
use super::pod::text;
use super::{names, sources};

const MAX_ISCSI_NAME: usize = 64;

/// Validates the volumes and returns the valid ones by name. As upstream, a mount of an invalid volume is then reported
/// too.
pub(super) fn validate<'a>(
    spec: &'a k8s::PodSpec,
    metadata: &ObjectMeta,
    path: &Path,
    errors: &mut Errors,
) -> BTreeMap<&'a str, &'a k8s::Volume> {
    // Each ephemeral volume repeats the name. A name of this length is invalid with or without the rest.
    let pod = format!("{:.512}", text(&metadata.name));
    let mut valid = BTreeMap::new();
    for (index, volume) in spec.volumes.iter().flatten().enumerate() {
        let path = path.index(index);
        let before = errors.len();
        source(volume, &pod, &path, errors);
        if volume.name.is_empty() {
            errors.required(&path.child("name"), "");
        } else {
            errors.invalid_all(&path.child("name"), names::label(&volume.name));
        }
        if valid.contains_key(volume.name.as_str()) {
            errors.push(ErrorKind::Duplicate, &path.child("name"), "");
        }
        if errors.len() == before {
            valid.insert(volume.name.as_str(), volume);
        }
    }
    claim_conflicts(spec, &pod, path, errors);
    valid
}

fn source(volume: &k8s::Volume, pod: &str, path: &Path, errors: &mut Errors) {
    let mut first = None;
    for source in sources::configured(volume) {
        if first.is_some() {
            errors.forbidden(&path.child(source.conflict_field), "may not specify more than 1 volume type");
        } else {
            first = Some(source.field);
            (source.check)(volume, &path.child(source.error_field), errors);
        }
    }
    if first.is_none() {
        errors.required(path, "must specify a volume type");
    }
    derived_names(volume, first == Some("ephemeral"), pod, path, errors);
}

/// Validates the names derived from the volume's name.
fn derived_names(volume: &k8s::Volume, makes_claim: bool, pod: &str, path: &Path, errors: &mut Errors) {
    let name = volume.name.as_str();
    if makes_claim && !pod.is_empty() && !name.is_empty() {
        let claim = format!("{pod}-{name}");
        for rule in names::subdomain(&claim) {
            errors.invalid(&path.child("name"), format!("PVC name \"{claim}\": {rule}"));
        }
    }
    let named = volume.iscsi.as_ref().filter(|iscsi| iscsi.initiator_name.is_some());
    let is_long = named.is_some_and(|iscsi| name.len() + 1 + iscsi.target_portal.len() > MAX_ISCSI_NAME);
    let rule = "Total length of <volume name>:<iscsi.targetPortal> must be under 64 characters if iscsi.initiatorName \
        is specified.";
    errors.invalid_if(is_long, &path.child("name"), rule);
}

/// Checks that no volume references a claim that is created for one of the pod's ephemeral volumes.
fn claim_conflicts(spec: &k8s::PodSpec, pod: &str, path: &Path, errors: &mut Errors) {
    if pod.is_empty() {
        return;
    }
    let volumes = || spec.volumes.iter().flatten();
    let generated: BTreeSet<String> =
        volumes().filter(|volume| volume.ephemeral.is_some()).map(|volume| format!("{pod}-{}", volume.name)).collect();
    for (index, volume) in volumes().enumerate() {
        let Some(claim) = &volume.persistent_volume_claim else { continue };
        let path = path.index(index).child("persistentVolumeClaim").child("claimName");
        let rule = "must not reference a PVC that gets created for an ephemeral volume";
        errors.invalid_if(generated.contains(&claim.claim_name), &path, rule);
    }
}
