//! Warnings about a pod or a pod template.

use std::collections::BTreeSet;
use std::net::Ipv6Addr;

use super::{Field, Quoted, Warnings, placement, ports, volumes};
use crate::json::text;

const USE_SYSCTLS: &str = "non-functional in v1.11+; use the \"sysctls\" field instead";
const USE_SECCOMP: &str = "non-functional in v1.27+; use the \"seccompProfile\" field instead";
const USE_APP_ARMOR: &str = "deprecated since v1.30; use the \"appArmorProfile\" field instead";
const USE_PRIORITY: &str = "non-functional in v1.16+; use the \"priorityClassName\" field instead";

const SECCOMP_PROFILE: &str = "securityContext.seccompProfile";
const APP_ARMOR_PROFILE: &str = "securityContext.appArmorProfile";

pub(super) fn check(pod: &Field<'_>, warnings: &mut Warnings) {
    let spec = pod.get("spec");
    let mut containers = spec.list("initContainers");
    containers.append(&mut spec.list("containers"));

    for resource in ["memory", "ephemeral-storage"] {
        warnings.fractional_bytes(&spec.get("overhead").entry(resource));
        // Unlike upstream, this includes the pod's own resources, in which the mistake has the same effect.
        for owner in containers.iter().chain([&spec]) {
            warnings.fractional_bytes(&owner.get("resources.limits").entry(resource));
            warnings.fractional_bytes(&owner.get("resources.requests").entry(resource));
        }
    }

    for container in &containers {
        hidden_variables(container, warnings);
    }

    ports::check(&containers, warnings);
    volumes::check(&spec, warnings);
    placement::check(&spec, warnings);
    annotations(pod, &containers, warnings);
    addresses(&spec, warnings);
    pull_secrets(&spec, warnings);

    if spec.number("terminationGracePeriodSeconds") < 0 {
        let field = spec.get("terminationGracePeriodSeconds");
        warnings.add(&field, format_args!("must be >= 0; negative values are invalid and will be treated as 1"));
    }
}

/// Returns the items that have the same value in a field as an earlier item.
fn repeated<'a>(mut list: Vec<Field<'a>>, key: &str) -> Vec<Field<'a>> {
    let mut seen = BTreeSet::new();
    list.retain(|item| !seen.insert(item.text(key)));
    list
}

fn hidden_variables(container: &Field<'_>, warnings: &mut Warnings) {
    for variable in &repeated(container.list("env"), "name") {
        let name = variable.text("name");
        let value = variable.text("value");
        let previous = format!("$({name})");

        // A value such as `$(PATH):/bin` repeats the name on purpose.
        if value == previous || !value.contains(previous.as_str()) {
            let risk = "which may be dropped when using apply";
            warnings.add(variable, format_args!("hides previous definition of {}, {risk}", Quoted(name)));
        }
    }
}

fn annotations(pod: &Field<'_>, containers: &[Field<'_>], warnings: &mut Warnings) {
    let spec = pod.get("spec");
    let annotations = pod.get("metadata.annotations");
    let mut deprecated = |key: &str, message: &str| warnings.deprecated(&annotations.entry(key), message);

    deprecated("scheduler.alpha.kubernetes.io/critical-pod", USE_PRIORITY);
    deprecated("security.alpha.kubernetes.io/sysctls", USE_SYSCTLS);
    deprecated("security.alpha.kubernetes.io/unsafe-sysctls", USE_SYSCTLS);
    if !spec.has(SECCOMP_PROFILE) {
        deprecated("seccomp.security.alpha.kubernetes.io/pod", USE_SECCOMP);
    }

    for container in containers {
        let name = container.text("name");
        if !container.has(SECCOMP_PROFILE) {
            deprecated(&format!("container.seccomp.security.alpha.kubernetes.io/{name}"), USE_SECCOMP);
        }
        if !container.has(APP_ARMOR_PROFILE) && !spec.has(APP_ARMOR_PROFILE) {
            deprecated(&format!("container.apparmor.security.beta.kubernetes.io/{name}"), USE_APP_ARMOR);
        }
    }
}

fn addresses(spec: &Field<'_>, warnings: &mut Warnings) {
    for alias in &repeated(spec.list("hostAliases"), "ip") {
        warnings.add(&alias.get("ip"), format_args!("duplicate ip {}", Quoted(alias.text("ip"))));
    }

    for alias in &spec.list("hostAliases") {
        address_spelling(&alias.get("ip"), warnings);
    }
    for server in &spec.list("dnsConfig.nameservers") {
        address_spelling(server, warnings);
    }
}

/// Checks the spelling of an IPv6 address. Validation has rejected the unusual spellings of IPv4.
fn address_spelling(field: &Field<'_>, warnings: &mut Warnings) {
    let written = text(field.value);
    let Ok(address) = written.parse::<Ipv6Addr>() else { return };

    if address.to_string() != written {
        let rule = "should be in RFC 5952 canonical format";
        warnings.add(field, format_args!("IPv6 address {written:?} {rule} (\"{address}\")"));
    }
}

fn pull_secrets(spec: &Field<'_>, warnings: &mut Warnings) {
    let secrets = spec.list("imagePullSecrets");
    for secret in secrets.iter().filter(|secret| secret.text("name").is_empty()) {
        warnings.add(&secret.get("name"), format_args!("invalid empty name \"\""));
    }

    for secret in &repeated(secrets, "name") {
        warnings.add(&secret.get("name"), format_args!("duplicate name {}", Quoted(secret.text("name"))));
    }
}
