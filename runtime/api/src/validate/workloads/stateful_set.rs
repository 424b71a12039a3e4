//! Validation of StatefulSets and ControllerRevisions.

use std::collections::BTreeMap;

use k8s_openapi::api::apps::v1::{ControllerRevision, StatefulSet, StatefulSetSpec, StatefulSetUpdateStrategy};
use k8s_openapi::api::core::v1::{PersistentVolumeClaimVolumeSource, PodTemplateSpec, Volume};

use super::{IMMUTABLE, immutable, not_negative, rollouts, template};
use crate::gates::Gates;
use crate::validate::errors::{Errors, Path};
use crate::validate::objects::name_is_label;
use crate::validate::pod::text;
use crate::validate::{claims, names};

pub(super) fn stateful_set(new: &StatefulSet, old: Option<&StatefulSet>, gates: &Gates, errors: &mut Errors) {
    let (spec, path) = (&new.spec, Path::new("spec"));
    let numbers = [
        (spec.replicas, "replicas"),
        (spec.min_ready_seconds, "minReadySeconds"),
        (spec.ordinals.as_ref().and_then(|ordinals| ordinals.start), "ordinals.start"),
    ];
    not_negative(&numbers, &path, errors);
    if !matches!(spec.pod_management_policy.as_deref(), None | Some("OrderedReady" | "Parallel")) {
        errors.invalid(&path.child("podManagementPolicy"), "must be 'OrderedReady' or 'Parallel'");
    }
    if let Some(strategy) = &spec.update_strategy {
        update_strategy(strategy, &path.child("updateStrategy"), errors);
    }
    if let Some(policy) = &spec.persistent_volume_claim_retention_policy {
        let path = path.child("persistentVolumeClaimRetentionPolicy");
        errors.one_of(text(&policy.when_deleted), &path.child("whenDeleted"), &["Retain", "Delete"]);
        errors.one_of(text(&policy.when_scaled), &path.child("whenScaled"), &["Retain", "Delete"]);
    }
    template::selector(&spec.selector, &spec.template, "statefulset", errors);
    template::long_running(&effective_template(spec), "StatefulSet", gates, errors);
    if let Some(StatefulSet { spec: old, .. }) = old {
        immutable(&spec.selector, &old.selector, "selector", errors);
        immutable(&spec.volume_claim_templates, &old.volume_claim_templates, "volumeClaimTemplates", errors);
        immutable(&spec.service_name, &old.service_name, "serviceName", errors);
        return immutable(&spec.pod_management_policy, &old.pod_management_policy, "podManagementPolicy", errors);
    }
    name_is_label(new.metadata.name.as_deref().unwrap_or_default(), errors);
    if !text(&spec.service_name).is_empty() {
        errors.invalid_all(&path.child("serviceName"), names::label(text(&spec.service_name)));
    }
    for (index, claim) in spec.volume_claim_templates.iter().flatten().enumerate() {
        let path = path.child("volumeClaimTemplates").index(index);
        // The name becomes that of a volume.
        match text(&claim.metadata.name) {
            "" => errors.required(&path.child("metadata.name"), ""),
            name => errors.invalid_all(&path.child("metadata.name"), names::label(name)),
        }
        claims::spec(claim.spec.as_ref().unwrap_or(&Default::default()), &path.child("spec"), errors);
    }
}

fn update_strategy(strategy: &StatefulSetUpdateStrategy, path: &Path, errors: &mut Errors) {
    let rolling_path = path.child("rollingUpdate");
    match (text(&strategy.type_), &strategy.rolling_update) {
        ("OnDelete" | "RollingUpdate", None) => {}
        ("OnDelete", Some(_)) => errors.invalid(&rolling_path, "only allowed for updateStrategy 'RollingUpdate'"),
        ("RollingUpdate", Some(rolling)) => {
            not_negative(&[(rolling.partition, "partition")], &rolling_path, errors);
            let (limit, path) = (rolling.max_unavailable.as_ref(), rolling_path.child("maxUnavailable"));
            let is_zero = rollouts::share(limit, &path, errors) == 0;
            errors.invalid_if(limit.is_some() && is_zero, &path, "cannot be 0");
        }
        _ => errors.invalid(path, "must be 'RollingUpdate' or 'OnDelete'"),
    }
}

/// Returns the template as the controller uses it: with a volume for each claim template, and without the host names
/// that the controller overwrites.
fn effective_template(spec: &StatefulSetSpec) -> PodTemplateSpec {
    let mut template = spec.template.clone();
    let Some(pod) = &mut template.spec else { return template };
    (pod.hostname, pod.subdomain) = (None, None);
    let claims = spec.volume_claim_templates.iter().flatten().map(|claim| text(&claim.metadata.name));
    let own = pod.volumes.as_deref().unwrap_or_default().iter().enumerate().rev();
    let mut indexes: BTreeMap<String, usize> = own.map(|(index, volume)| (volume.name.clone(), index)).collect();
    for name in claims.filter(|name| names::label(name).is_empty()) {
        let source = PersistentVolumeClaimVolumeSource { claim_name: name.into(), read_only: None };
        let volume = Volume { name: name.into(), persistent_volume_claim: Some(source), ..Volume::default() };
        // The template's own volumes keep their indexes, which appear in field paths.
        let volumes = pod.volumes.get_or_insert_default();
        let index = *indexes.entry(name.into()).or_insert(volumes.len());
        match volumes.get_mut(index) {
            Some(replaced) => *replaced = volume,
            None => volumes.push(volume),
        }
    }
    template
}

pub(super) fn controller_revision(
    new: &ControllerRevision,
    old: Option<&ControllerRevision>,
    _: &Gates,
    errors: &mut Errors,
) {
    errors.not_negative(new.revision.unwrap_or_default(), &Path::new("revision"));
    let (data, path) = (&new.data.0, Path::new("data"));
    match old {
        Some(old) => errors.invalid_if(*data != old.data.0, &path, IMMUTABLE),
        None if data.is_null() => errors.required(&path, "data is mandatory"),
        None if !data.is_object() => errors.required(&path, "data must be a valid JSON object"),
        None => {}
    }
}
