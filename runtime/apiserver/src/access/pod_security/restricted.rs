//! The checks that the level `restricted` adds to `baseline`.

use std::collections::BTreeSet;

use husk_api::view::SecurityContext;

use super::baseline;
use super::rule::{Rule, Violation};
use super::subject::{Scope, Subject, counted, except};

/// The rules, in the order of upstream's messages.
pub(super) const RULES: &[Rule] = &[
    Rule::new(privilege_escalation).since(8),
    Rule::new(capabilities).since(22),
    Rule::new(baseline::proc_mount).since(35),
    Rule::new(volumes),
    Rule::new(non_root).waived_in_user_namespace(),
    Rule::new(root_user).since(23).waived_in_user_namespace(),
    Rule::new(seccomp).since(19),
];

/// The allowed fields of a volume.
const VOLUME_FIELDS: &str =
    "name configMap csi downwardAPI emptyDir ephemeral image persistentVolumeClaim projected secret";

/// Requires every container to disable privilege escalation.
fn privilege_escalation(pod: &Subject<'_>) -> Option<Violation> {
    let names = pod.names_where(Scope::Containers, &|context| context.allow_privilege_escalation() != Some(false))?;
    let detail = format!("{names} must set securityContext.allowPrivilegeEscalation=false");
    Some(("allowPrivilegeEscalation != false", detail))
}

/// Requires every container to drop all capabilities, and to add at most `NET_BIND_SERVICE`.
fn capabilities(pod: &Subject<'_>) -> Option<Violation> {
    let keeping = pod.names_where(Scope::Containers, &|context| !context.capabilities().drop().contains("ALL"));
    let keeping = keeping.map(|names| format!("{names} must set securityContext.capabilities.drop=[\"ALL\"]"));
    let adding = baseline::added_capabilities(pod, "NET_BIND_SERVICE");

    let details: Vec<String> = keeping.into_iter().chain(adding).collect();
    (!details.is_empty()).then(|| ("unrestricted capabilities", details.join("; ")))
}

/// Forbids the types of volumes that are not listed as allowed.
fn volumes(pod: &Subject<'_>) -> Option<Violation> {
    let mut names = Vec::new();
    let mut kinds = BTreeSet::new();
    for volume in pod.spec().volumes() {
        let fields = volume.json().entries().iter().filter(|(_, source)| source.is_set());
        let forbidden = except(fields.map(|(field, _)| field), VOLUME_FIELDS);
        if !forbidden.is_empty() {
            names.push(volume.name().to_owned());
            kinds.extend(forbidden);
        }
    }

    let verb = match names.len() {
        0 => return None,
        1 => "uses",
        _ => "use",
    };
    let kinds = counted("restricted volume type", &Vec::from_iter(kinds));
    Some(("restricted volume types", format!("{} {verb} {kinds}", counted("volume", &names))))
}

/// Requires `runAsNonRoot: true` for every container, and forbids `false` anywhere.
fn non_root(pod: &Subject<'_>) -> Option<Violation> {
    let detail = match pod.names_where(Scope::PodAndContainers, &|context| context.run_as_non_root() == Some(false)) {
        Some(names) => format!("{names} must not set securityContext.runAsNonRoot=false"),
        None => {
            let names = lacking(pod, |context| context.run_as_non_root().is_some())?;
            format!("pod or {names} must set securityContext.runAsNonRoot=true")
        }
    };
    Some(("runAsNonRoot != true", detail))
}

/// Forbids the user ID 0.
fn root_user(pod: &Subject<'_>) -> Option<Violation> {
    let names = pod.names_where(Scope::PodAndContainers, &|context| context.run_as_user() == Some(0))?;
    Some(("runAsUser=0", format!("{names} must not set runAsUser=0")))
}

/// Requires a seccomp profile for every container.
fn seccomp(pod: &Subject<'_>) -> Option<Violation> {
    baseline::seccomp(pod).or_else(|| {
        let names = lacking(pod, |context| context.seccomp_profile().is_set())?;
        let rule = "must set securityContext.seccompProfile.type to \"RuntimeDefault\" or \"Localhost\"";
        Some(("seccompProfile", format!("pod or {names} {rule}")))
    })
}

/// Names the containers for which neither they nor the pod set a field of the security context.
fn lacking(pod: &Subject<'_>, is_set: fn(SecurityContext<'_>) -> bool) -> Option<String> {
    let is_inherited = is_set(pod.inherited());
    pod.names_where(Scope::Containers, &|context| !is_inherited && !is_set(context))
}
