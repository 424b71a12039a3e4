//! The differences that remain, with their reasons.

use serde_json::{Value, json};

use crate::differential::compare::Difference;
use crate::differential::run::{Disagreement, Runner};
use crate::differential::sequence::{Kind, Step, Verb};
use crate::differential::servers::NO_RESPONSE;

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
const INTERNAL_ERROR: &str =
    "upstream fails or panics on a repeated node port, a merge into raw data, bad Base64 or an order without keys";
const KEYLESS_ITEM: &str = "upstream drops all owners if a list item has none of its keys, and Husk keeps them";
const HIDDEN_POLICY: &str = "upstream keeps the traffic policy of an ExternalName Service, and shows it only at times";
const SUSPENDED_JOB: &str =
    "the resources of a suspended Job may change in the version that Husk follows, and not in 1.34";
const FINALIZER_ORDER: &str = "upstream shuffles the finalizers of a deleted namespace, so an index means another one";
const POD_PHASE: &str = "only the node changes the phase of a pod, and a pod's condition needs a valid status";
const EPHEMERAL: &str = "an update of a pod keeps its ephemeral containers in Husk, and must repeat them upstream";
const EPHEMERAL_ORDER: &str = "Husk stores a new ephemeral container after the existing ones, wherever a write puts it";
const MISSING_SERVICE: &str = "upstream tries to create a missing Service from a write to its status";
const AUTOSCALER_OWNERS: &str =
    "Husk renames the owned fields between an autoscaler's versions, and upstream converts the object";
const SINGLE_STACK: &str = "a headless Service without a selector has only IPv4 in Husk, and both families upstream";
const STATUS_RULES: &str = "Husk checks less of a status, whose consistency it leaves to the controller that writes it";
const AUTOSCALER_V1: &str = "`autoscaling/v1` hides the fields of `v2` in Husk, and has them in annotations upstream";

/// Parts of the messages that [`INTERNAL_ERROR`] describes.
const INTERNAL_ERRORS: [&str; 4] =
    ["duplicate nodePort", "in struct RawExtension", "no elements in any", "illegal base64"];

/// Returns the reason for a disagreement, if it is known. The rest of its sequence is not run.
pub(crate) fn reason(runner: &mut Runner, kind: &Kind, found: &Disagreement) -> Option<&'static str> {
    let step = found.steps.last()?;
    let body = step.body.to_string();
    let [husk_error, upstream_error] = &found.messages;
    let any_path = |end: &str| found.differences.iter().any(|difference| difference.path.ends_with(end));
    let only_paths = |parts: &[&str]| {
        found.differences.iter().all(|difference| parts.iter().any(|part| difference.path.contains(part)))
    };
    let has_keyless_item =
        found.differences.iter().filter_map(|found| found.husk.as_ref()).any(|husk| husk.to_string().contains("k:{}"));
    let versions = || found.steps.iter().map(|step| step.other_version.as_ref().unwrap_or(&kind.api_version));
    let [uses_v1, uses_v2] =
        ["autoscaling/v1", "autoscaling/v2"].map(|wanted| versions().any(|version| version == wanted));
    let mentions = |text: &str| found.steps.iter().any(|step| step.body.to_string().contains(text));
    let is_deleted = found.steps.iter().any(|step| step.verb == Verb::Delete);
    let has_more_than_cpu = ["behavior", "conditions", "memory"].into_iter().any(mentions);

    Some(match (kind.resource.kind, found.codes) {
        (_, [200, 200]) if step.subresource == "scale" && any_path(" again") => SCALE_ENTRY,
        (_, [200, 200] | [201, 201]) if only_paths(&["/managedFields"]) && has_keyless_item => KEYLESS_ITEM,
        ("Pod", [422, 200]) if husk_error.contains("].status: Unsupported value") => POD_PHASE,
        ("Pod", [200, 422]) if upstream_error.contains("- \"EphemeralContainers\"") => EPHEMERAL,
        ("Pod", [200, 200])
            if step.subresource == "ephemeralcontainers"
                && any_path("/name")
                && only_paths(&["/spec/ephemeralContainers/", "/generation"]) =>
        {
            EPHEMERAL_ORDER
        }
        ("Namespace", _) if body.contains("/metadata/finalizers/") && is_deleted => FINALIZER_ORDER,
        ("Service", [404, 201 | 422]) if step.subresource == "status" => MISSING_SERVICE,
        ("Pod", [200, 200]) if step.subresource == "status" && any_path("/status/phase") => POD_PHASE,
        (_, [200, 200]) if found.differences.iter().all(is_empty_upstream) => EMPTY_VALUE,
        ("ConfigMap" | "Secret" | "StorageClass", [200, 422]) if upstream_error.contains("Forbidden") => {
            return agrees_without_empty_values(runner, kind, &found.steps).then_some(EMPTY_VALUE);
        }
        (_, [200 | 400 | 409 | 422, 500]) if INTERNAL_ERRORS.iter().any(|text| upstream_error.contains(text)) => {
            INTERNAL_ERROR
        }
        (_, [200 | 422 | 500, NO_RESPONSE]) if body.contains("$setElementOrder") => INTERNAL_ERROR,
        ("Service", [200, 200]) if only_paths(&["internalTrafficPolicy"]) && mentions("ExternalName") => HIDDEN_POLICY,
        ("Job", [200, 422])
            if upstream_error.contains("spec.template: Invalid")
                && mentions(r#""suspend":true"#)
                && body.contains("resources") =>
        {
            SUSPENDED_JOB
        }
        ("Service", [200, 200] | [201, 201]) if only_paths(&["ipFamil"]) && body.contains("None") => SINGLE_STACK,
        (_, [200, 422])
            if step.subresource == "status" && upstream_error.replace('[', "").contains("invalid: status.") =>
        {
            STATUS_RULES
        }
        ("HorizontalPodAutoscaler", _) if uses_v1 && (has_more_than_cpu || only_paths(&["/written"])) => AUTOSCALER_V1,
        ("HorizontalPodAutoscaler", _) if uses_v1 && uses_v2 => AUTOSCALER_OWNERS,
        (_, [200, 200] | [201, 201])
            if step.verb != Verb::Apply && only_paths(&["/managedFields", "/generation"])
                || only_paths(&["/generation", "/time"]) =>
        {
            return agrees_without_empty_values(runner, kind, &found.steps).then_some(EMPTY_VALUE);
        }
        _ => return None,
    })
}

fn is_empty_upstream(difference: &Difference) -> bool {
    difference.upstream == Some(json!([])) && difference.husk.as_ref().is_none_or(Value::is_null)
}

/// Returns whether the servers agree once the empty lists and maps are removed from the last step.
fn agrees_without_empty_values(runner: &mut Runner, kind: &Kind, steps: &[Step]) -> bool {
    fn is_kept(value: &mut Value) -> bool {
        match value {
            Value::Object(fields) => fields.retain(|_, field| is_kept(field)),
            Value::Array(items) => items.retain_mut(|item| is_kept(item) || item.is_object()),
            _ => {}
        }
        *value != json!([]) && *value != json!({})
    }

    let mut steps = steps.to_vec();
    let Some(last) = steps.last_mut() else { return false };
    is_kept(&mut last.body);
    if let Value::Array(operations) = &mut last.body {
        operations.retain(|operation| {
            operation.get("value").is_some() || operation.get("from").is_some() || operation["op"] == "remove"
        });
    }
    runner.run(kind, &steps).is_ok()
}
