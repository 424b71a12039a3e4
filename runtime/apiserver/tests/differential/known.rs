//! The differences that remain, with their reasons.

use serde_json::json;

use crate::run::Disagreement;
use crate::sequence::Kind;

/// The flags with which kube-apiserver 1.34 resembles Husk.
pub(crate) const UPSTREAM_FLAGS: [&str; 4] = [
    // Husk adds neither a token volume nor tolerations to a stored pod, and no taint to a new Node.
    "--disable-admission-plugins=ServiceAccount,DefaultTolerationSeconds,TaintNodesByCondition",
    // Later versions enable this gate by default.
    "--feature-gates=MaxUnavailableStatefulSet=true",
    // These only save time.
    "--enable-priority-and-fairness=false",
    "--watch-cache=false",
];

/// The kinds that kube-apiserver 1.34 does not have.
pub(crate) const NEWER_KINDS: [&str; 2] = ["CompositePodGroup", "PodGroup"];

const SCALE_ENTRY: &str = "after a write to `scale` that changes nothing, upstream lists one manager twice by mistake";
const EMPTY_VALUE: &str =
    "upstream sees a change where an empty list or map replaces an absent one, but stores neither";
const FAILED_PATCH: &str =
    "upstream fails on a strategic merge patch into raw data, or with an order for two empty lists";
const SINGLE_STACK: &str = "a headless Service without a selector has only IPv4 in Husk, and both families upstream";
const STATUS_RULES: &str = "Husk checks less of a status, whose consistency it leaves to the controller that writes it";
const CONDITION_TIME: &str =
    "Husk cannot decode a standard condition without its time, which upstream sometimes accepts";
const AUTOSCALER_V1: &str = "`autoscaling/v1` hides the fields of `v2` in Husk, and has them in annotations upstream";

/// Returns the reason for a disagreement, if it is known. The rest of its sequence is not run.
pub(crate) fn reason(kind: &Kind, found: &Disagreement) -> Option<&'static str> {
    let step = found.steps.last()?;
    let body = step.body.to_string();
    let [husk_error, upstream_error] = &found.messages;
    let any_path = |end: &str| found.differences.iter().any(|difference| difference.path.ends_with(end));
    let only_paths = |parts: &[&str]| {
        found.differences.iter().all(|difference| parts.iter().any(|part| difference.path.contains(part)))
    };
    let has_empty = body.contains("[]") || body.contains("{}");
    let uses_v1 =
        found.steps.iter().any(|step| step.other_version.as_ref().unwrap_or(&kind.api_version) == "autoscaling/v1");
    let mentions = |text: &str| found.steps.iter().any(|step| step.body.to_string().contains(text));
    let has_more_than_cpu = ["behavior", "conditions", "memory"].into_iter().any(mentions);

    Some(match (kind.resource.kind, found.codes) {
        (_, [200, 200]) if step.subresource == "scale" && any_path(" again") => SCALE_ENTRY,
        ("NetworkPolicy", [200, 200]) if has_empty && only_paths(&["/generation"]) => EMPTY_VALUE,
        ("EndpointSlice", [200, 200]) if found.differences.iter().all(|found| found.upstream == Some(json!([]))) => {
            EMPTY_VALUE
        }
        ("StorageClass", [200, 422])
            if body.contains(r#""parameters":{}"#) && upstream_error.contains("to parameters") =>
        {
            EMPTY_VALUE
        }
        (_, [_, 500])
            if ["in struct RawExtension", "no elements in any"].iter().any(|text| upstream_error.contains(text)) =>
        {
            FAILED_PATCH
        }
        ("Service", [200, 200] | [201, 201]) if only_paths(&["ipFamil"]) && body.contains("None") => SINGLE_STACK,
        (_, [200, 422]) if step.subresource == "status" && upstream_error.contains("invalid: status.") => STATUS_RULES,
        (_, [400 | 422, _]) if husk_error.contains("missing field `lastTransitionTime`") => CONDITION_TIME,
        ("HorizontalPodAutoscaler", _) if uses_v1 && has_more_than_cpu => AUTOSCALER_V1,
        _ => return None,
    })
}
