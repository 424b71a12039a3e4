//! The checks that apply to each kind, and the warnings about fields outside pod templates.

use serde_json::Value;

use super::{Field, Warnings, pod, volumes};
use crate::json::text;
use crate::typed_object::template_path;
use crate::validate::names;
use crate::view;

const MOUNTABLE_SECRETS: &str = "kubernetes.io/enforce-mountable-secrets";
const TOPOLOGY_HINTS: &str = "service.kubernetes.io/topology-aware-hints";

/// Returns the warnings about a create, or about an update of `old`.
pub(super) fn check(object: Field<'_>, old: Option<&Value>) -> Warnings {
    let mut warnings = Warnings::default();
    let kind = object.text("kind");
    if old.is_none() {
        name(&object, &mut warnings);
    }

    let is_new_generation = old.is_none_or(|old| view::meta(old).generation() != view::meta(object.value).generation());
    if let Some(path) = template_path(kind).filter(|_| is_new_generation) {
        pod::check(&object.get(path), &mut warnings);
    }

    match kind {
        // An update of a pod could not correct these fields.
        "Pod" if old.is_none() => pod::check(&object, &mut warnings),
        "Job" if is_new_generation => job(&object.get("spec"), &mut warnings),
        "CronJob" if is_new_generation => job(&object.get("spec.jobTemplate.spec"), &mut warnings),
        "StatefulSet" => stateful_set(&object.get("spec"), &mut warnings),
        "PersistentVolumeClaim" => claim(&object, &mut warnings),
        "PersistentVolume" => storage_class(&object, &mut warnings),
        "ServiceAccount" => service_account(&object, old, &mut warnings),
        "Service" => service(&object, &mut warnings),
        _ => {}
    }
    warnings
}

fn name(object: &Field<'_>, warnings: &mut Warnings) {
    let usage = match object.text("kind") {
        "Pod" => "the Pod's hostname",
        "CronJob" | "Deployment" | "Job" | "ReplicaSet" | "ReplicationController" => "Pod names and hostnames",
        _ => return,
    };

    let name = object.get("metadata.name");
    let violations = names::label(text(name.value)).join(" ");
    if !violations.is_empty() {
        let advice = "which can result in surprising behavior; a DNS label is recommended";
        warnings.add(&name, format_args!("this is used in {usage}, {advice}: [{violations}]"));
    }
}

fn job(spec: &Field<'_>, warnings: &mut Warnings) {
    let is_large = spec.number("completions") > 100_000 && spec.number("parallelism") > 10_000;
    if is_large && spec.text("completionMode") == "Indexed" {
        let message = "In Indexed Jobs with a number of completions higher than 10^5 and a parallelism higher than \
            10^4, Kubernetes might not be able to track completedIndexes when a big number of indexes fail";
        warnings.add(spec, format_args!("{message}"));
    }
}

fn stateful_set(spec: &Field<'_>, warnings: &mut Warnings) {
    for claim in &spec.list("volumeClaimTemplates") {
        volumes::claim_size(claim, warnings);
    }

    if spec.number("revisionHistoryLimit") < 0 {
        let message = "a negative value retains all historical revisions; a value >= 0 is recommended";
        warnings.add(&spec.get("revisionHistoryLimit"), format_args!("{message}"));
    }
}

fn claim(claim: &Field<'_>, warnings: &mut Warnings) {
    storage_class(claim, warnings);
    volumes::claim_size(claim, warnings);
}

fn storage_class(object: &Field<'_>, warnings: &mut Warnings) {
    let class = object.get("metadata.annotations").entry("volume.beta.kubernetes.io/storage-class");
    warnings.deprecated(&class, "deprecated since v1.8; use \"storageClassName\" attribute instead");
}

fn service_account(account: &Field<'_>, old: Option<&Value>, warnings: &mut Warnings) {
    if old.is_none_or(|old| old["metadata"]["annotations"][MOUNTABLE_SECRETS].is_null()) {
        let message = "deprecated in v1.32+; prefer separate namespaces to isolate access to mounted secrets";
        warnings.deprecated(&account.get("metadata.annotations").entry(MOUNTABLE_SECRETS), message);
    }
}

fn service(service: &Field<'_>, warnings: &mut Warnings) {
    let hints = service.get("metadata.annotations").entry(TOPOLOGY_HINTS);
    if !hints.value.is_null() {
        let advice = "please use service.kubernetes.io/topology-mode instead";
        warnings.add_text(&hints, format_args!("annotation {TOPOLOGY_HINTS} is deprecated, {advice}"));
    }

    let spec = service.get("spec");
    let has_external_ips = !spec.value["externalIPs"][0].is_null();
    let is_external_name = spec.text("type") == "ExternalName";
    let mut ignored = |field: &str, reason: &str| {
        // Upstream spells one field as in Go.
        let name = if field == "sessionAffinity" { "SessionAffinity" } else { field };
        warnings.add_text(&spec.get(field), format_args!("spec.{name} is ignored {reason}"));
    };

    if spec.text("clusterIP") == "None" {
        for (field, is_set) in [
            ("loadBalancerIP", !spec.text("loadBalancerIP").is_empty()),
            ("externalIPs", has_external_ips),
            ("sessionAffinity", spec.text("sessionAffinity") == "ClientIP"),
        ] {
            if is_set {
                ignored(field, "for headless services");
            }
        }
    }

    if is_external_name && has_external_ips {
        ignored("externalIPs", "when spec.type is \"ExternalName\"");
    } else if !is_external_name && !spec.text("externalName").is_empty() {
        ignored("externalName", "when spec.type is not \"ExternalName\"");
    }
}
