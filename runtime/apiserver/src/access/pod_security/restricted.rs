//! The checks that the level `restricted` adds to `baseline`.

use std::collections::BTreeSet;

use super::baseline;
use super::subject::{Subject, Violation, counted, except};
use crate::access::{list, text, texts};

/// The allowed fields of a volume.
const VOLUME_FIELDS: &str =
    "name configMap csi downwardAPI emptyDir ephemeral image persistentVolumeClaim projected secret";

/// Returns the violations of a pod.
pub(super) fn check(pod: &Subject<'_>) -> Vec<Violation> {
    let since = |minor: u32, check: fn(&Subject<'_>) -> Option<Violation>| (pod.minor >= minor).then(|| check(pod))?;
    let found = [
        since(8, privilege_escalation),
        since(22, capabilities),
        since(35, baseline::proc_mount),
        volumes(pod),
        non_root(pod).filter(|_| !pod.has_user_namespace()),
        since(23, root_user).filter(|_| !pod.has_user_namespace()),
        since(19, seccomp),
    ];
    found.into_iter().flatten().collect()
}

fn privilege_escalation(pod: &Subject<'_>) -> Option<Violation> {
    let names = pod.containers_where(&|context| context["allowPrivilegeEscalation"] != false).names()?;
    let detail = format!("{names} must set securityContext.allowPrivilegeEscalation=false");
    Some(("allowPrivilegeEscalation != false", detail))
}

fn capabilities(pod: &Subject<'_>) -> Option<Violation> {
    let keeping = pod.containers_where(&|context| !texts(&context["capabilities"]["drop"]).contains(&"ALL")).names();
    let keeping = keeping.map(|names| format!("{names} must set securityContext.capabilities.drop=[\"ALL\"]"));
    let details: Vec<String> =
        keeping.into_iter().chain(baseline::added_capabilities(pod, "NET_BIND_SERVICE")).collect();
    (!details.is_empty()).then(|| ("unrestricted capabilities", details.join("; ")))
}

fn volumes(pod: &Subject<'_>) -> Option<Violation> {
    let (mut names, mut kinds) = (Vec::new(), BTreeSet::new());
    for volume in list(&pod.spec["volumes"]) {
        let fields = volume.as_object().into_iter().flatten().filter(|(_, source)| !source.is_null());
        let forbidden = except(fields.map(|(field, _)| field.as_str()).collect(), VOLUME_FIELDS);
        if !forbidden.is_empty() {
            names.push(text(&volume["name"]).to_owned());
            kinds.extend(forbidden);
        }
    }
    let (verb, kinds) = (if names.len() == 1 { "uses" } else { "use" }, Vec::from_iter(kinds));
    let detail = || format!("{} {verb} {}", counted("volume", &names), counted("restricted volume type", &kinds));
    (!names.is_empty()).then(|| ("restricted volume types", detail()))
}

fn non_root(pod: &Subject<'_>) -> Option<Violation> {
    let detail = match pod.contexts_where(&|context| context["runAsNonRoot"] == false).names() {
        Some(names) => format!("{names} must not set securityContext.runAsNonRoot=false"),
        None => format!("pod or {} must set securityContext.runAsNonRoot=true", lacking(pod, "runAsNonRoot")?),
    };
    Some(("runAsNonRoot != true", detail))
}

fn root_user(pod: &Subject<'_>) -> Option<Violation> {
    let names = pod.contexts_where(&|context| context["runAsUser"] == 0).names()?;
    Some(("runAsUser=0", format!("{names} must not set runAsUser=0")))
}

fn seccomp(pod: &Subject<'_>) -> Option<Violation> {
    baseline::seccomp(pod).or_else(|| {
        let names = lacking(pod, "seccompProfile")?;
        let rule = "must set securityContext.seccompProfile.type to \"RuntimeDefault\" or \"Localhost\"";
        Some(("seccompProfile", format!("pod or {names} {rule}")))
    })
}

/// Names the containers for which neither they nor the pod set a field of the `securityContext`.
fn lacking(pod: &Subject<'_>, field: &str) -> Option<String> {
    let is_inherited = !pod.spec["securityContext"][field].is_null();
    pod.containers_where(&|context| !is_inherited && context[field].is_null()).names()
}
