//! Evaluation of `podFailurePolicy` and `successPolicy`.

use k8s_openapi::api::batch::v1::PodFailurePolicyRule;

use super::indexes::Indexes;
use super::{Input, count};
use crate::PodInfo;

/// The consequence of a pod's failure.
#[derive(PartialEq)]
pub(super) enum Action {
    Count,
    Ignore,
    FailIndex,
    /// The Job fails with this message.
    FailJob(String),
}

/// Returns the action of the first rule that matches a failed pod.
pub(super) fn failure_action(input: Input<'_>, pod: &PodInfo) -> Action {
    let rules = input.spec.pod_failure_policy.iter().flat_map(|policy| &policy.rules);
    for (position, rule) in rules.enumerate() {
        let Some(cause) = matching_cause(input, rule, pod) else { continue };
        return match rule.action.as_str() {
            "Ignore" => Action::Ignore,
            "FailIndex" => Action::FailIndex,
            "FailJob" => Action::FailJob(format!("{cause} matching FailJob rule at index {position}")),
            _ => Action::Count,
        };
    }
    Action::Count
}

/// Describes the exit code or the condition with which a pod matches a rule.
fn matching_cause(input: Input<'_>, rule: &PodFailurePolicyRule, pod: &PodInfo) -> Option<String> {
    let name = || format!("{}/{}", pod.metadata.namespace.as_deref().unwrap_or_default(), pod.name());
    if let Some(wanted) = &rule.on_exit_codes {
        let regular = || input.spec.template.spec.iter().flat_map(|spec| &spec.containers);
        let exit = (pod.exits.iter())
            .filter(|exit| wanted.container_name.as_ref().is_none_or(|name| *name == exit.container))
            .filter(|exit| exit.code != 0 && wanted.values.contains(&exit.code) == (wanted.operator == "In"))
            // A regular container explains the failure better than a sidecar that was stopped after it.
            .min_by_key(|exit| !regular().any(|container| container.name == exit.container))?;
        return Some(format!("Container {} for pod {} failed with exit code {}", exit.container, name(), exit.code));
    }
    let patterns = rule.on_pod_conditions.as_ref()?;
    let pattern = patterns.iter().find(|pattern| {
        let status = pattern.status.as_deref().unwrap_or("True");
        pod.condition(&pattern.type_).is_some_and(|condition| condition.status == status)
    })?;
    Some(format!("Pod {} has condition {}", name(), pattern.type_))
}

/// Returns the position of the first rule of `successPolicy` that the succeeded indexes satisfy.
pub(super) fn satisfied_success_rule(input: Input<'_>, succeeded: &Indexes) -> Option<usize> {
    input.spec.success_policy.as_ref()?.rules.iter().position(|rule| {
        let needed = rule.succeeded_count.map(count);
        let Some(listed) = &rule.succeeded_indexes else {
            return needed.is_some_and(|needed| needed > 0 && succeeded.len() >= needed);
        };
        let listed = Indexes::parse(Some(listed), input.completions().unwrap_or(0));
        let reached = listed.overlap(succeeded);
        reached > 0 && reached >= needed.unwrap_or(usize::MAX).min(listed.len())
    })
}
