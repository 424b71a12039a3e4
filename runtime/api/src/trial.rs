//! The annotations and records of the trial of pods, which the agent, the kubelet and the replication share.

mod format;
mod record;
mod references;
mod report;

use std::time::Duration;

use husk_core::reasons;

pub use self::record::{
    Candidate, Comparison, Displaced, Duty, Fault, Good, Kept, Origin, Record, Retry, Standing, Subject, Tally, Task,
    Visit,
};
pub use self::references::{Place, Reference, Usage, references, visit_configuration};
pub use self::report::Report;
use crate::duration::parse_signed;
use crate::replica::{CONFIG_SOURCE, HAND_OVER, HELD, has_replica_mark};
use crate::view;

/// The annotation with the time for which a new version must stay ready, or `true` or `false`.
pub const TRIAL: &str = "husk.dev/trial";
/// The annotation with the time within which a new version must become ready.
pub const DEADLINE: &str = "husk.dev/trial-deadline";
/// The annotation with the number of the format in which a release writes its data.
pub const DATA_FORMAT: &str = "husk.dev/data-format";
/// The annotation with the former name of a renamed workload.
pub const WORKLOAD: &str = "husk.dev/workload";
/// The label of a pod that runs the last good version in place of a failed one. On a replica, its value is the uid of
/// the original pod. The annotation of the same name holds the cause.
pub const RESTORED: &str = "husk.dev/restored";
/// The annotation that pins a pod to images and to versions of its objects. Its JSON is a [`Kept`].
pub const KEPT: &str = "husk.dev/kept";
/// The pod condition that reports the state of the trial.
pub const CONDITION: &str = "husk.dev/Committed";
/// The reason of that condition, and of the cluster's pod, after a return to the last good version.
pub const REVERTED: &str = "Reverted";
/// The reason of that condition before the verdict.
pub const ON_TRIAL: &str = "OnTrial";
/// The start of that condition's message while a version does not work, but its predecessor does no better.
pub const WAITING: &str = "waiting: ";
/// The pod condition that is true while the message of [`CONDITION`] starts with [`WAITING`], and otherwise absent.
pub const WAITING_CONDITION: &str = "husk.dev/Waiting";
/// The reason of the cluster's pod while the node runs an earlier version in its place, to compare the two.
pub const COMPARING: &str = "Comparing";
/// The pod condition that is false while a guest reports a failing duty, and otherwise absent. Its message names them.
pub const WORKING_CONDITION: &str = "husk.dev/Working";
/// The pod condition that is false while a container runs with variables that its ConfigMaps and Secrets no longer have,
/// and otherwise absent. Its message names the objects.
pub const VARIABLES_CONDITION: &str = "husk.dev/VariablesCurrent";
/// The condition of a Node that has simulated peripherals, and of a pod whose running containers claim any. Its message
/// names them.
pub const SIMULATED_CONDITION: &str = "husk.dev/Simulated";
/// The reason of [`SIMULATED_CONDITION`].
pub const SIMULATED_REASON: &str = "SimulatedPeripherals";
/// The annotation in which a Node lists its held and restored pods, in JSON.
pub const HELD_PODS: &str = "husk.dev/held-pods";
/// The annotation with the digest of a static pod's manifest.
pub const STATIC_HASH: &str = "kubernetes.io/config.hash";

/// The resource of the [records](Record). The API does not serve it.
pub const RECORDS: &str = "trials.husk.dev";
/// The resource of the kept versions of ConfigMaps and Secrets. Its prefix makes the store encrypt it.
pub const KEPT_OBJECTS: &str = "secrets.trials.husk.dev";

const DEFAULT_SETTLE: Duration = Duration::from_secs(60);
const DEFAULT_DEADLINE: Duration = Duration::from_secs(120);
const MAX_DURATION: Duration = Duration::from_secs(86_400);
const MAX_NAME: usize = 253;
const TEMPLATE_HASH: &str = "pod-template-hash";

/// The terms of a trial.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Policy {
    /// The time for which the pod must stay ready.
    pub settle: Duration,
    /// The time within which it must become ready.
    pub deadline: Duration,
}

impl Default for Policy {
    fn default() -> Self {
        Self { settle: DEFAULT_SETTLE, deadline: DEFAULT_DEADLINE }
    }
}

/// Returns whether a pod keeps running until its successor is prepared. The new template decides if the pod does not.
pub fn has_hand_over(old: view::ObjectMeta<'_>, new: view::ObjectMeta<'_>) -> bool {
    let setting = |meta: view::ObjectMeta<'_>| {
        meta.annotations().get(HAND_OVER).map(|value| !is_off(value)).or(policy(meta).map(|_| true))
    };
    setting(old).or(setting(new)).unwrap_or(false)
}

/// Returns the terms for a pod or a template. A mistyped value counts as the default, which is safer than
/// no trial.
pub fn policy(meta: view::ObjectMeta<'_>) -> Option<Policy> {
    let annotations = meta.annotations();
    let value = annotations.get(TRIAL).filter(|value| !is_off(value))?;

    let settle = duration(value).unwrap_or(DEFAULT_SETTLE);
    let deadline = deadline(meta).unwrap_or(settle.max(DEFAULT_DEADLINE));
    Some(Policy { settle, deadline })
}

/// Returns the deadline that a pod or a template sets.
pub fn deadline(meta: view::ObjectMeta<'_>) -> Option<Duration> {
    meta.annotations().get(DEADLINE).and_then(duration)
}

/// Returns the problem with the value of an annotation of the trial, if it has one.
pub fn problem(key: &str, value: &str) -> Option<&'static str> {
    match key {
        TRIAL if value == "true" || is_off(value) => None,
        TRIAL | DEADLINE if duration(value).is_none() => {
            Some("it is not a duration of up to 24h; write a value such as 90s")
        }
        DATA_FORMAT if value.parse::<u64>().is_err() => Some("it is not a whole number; write a value such as \"2\""),
        WORKLOAD if !is_name(value) => Some("it is not a valid name; write the workload's former name"),
        _ => None,
    }
}

pub(crate) fn is_off(value: &str) -> bool {
    value == "false" || parse_signed(value).is_ok_and(|span| span.is_zero())
}

fn duration(text: &str) -> Option<Duration> {
    let span = parse_signed(text).ok().filter(|span| span.is_positive())?;
    Some(span.unsigned_abs()).filter(|span| *span <= MAX_DURATION)
}

fn is_name(text: &str) -> bool {
    (1..=MAX_NAME).contains(&text.len()) && text.bytes().all(|it| it.is_ascii_alphanumeric() || b"-.".contains(&it))
}

/// Returns the kind and the name of the object that holds a pod's template.
pub fn owner(meta: view::ObjectMeta<'_>) -> Option<[&str; 2]> {
    let owner = meta.controller().filter(|owner| owner.kind() != "Node")?;
    let hash = meta.labels().get(TEMPLATE_HASH).filter(|_| owner.kind() == "ReplicaSet");

    let deployment = hash.and_then(|hash| owner.name().strip_suffix(hash)?.strip_suffix('-'));
    Some(deployment.map_or([owner.kind(), owner.name()], |name| ["Deployment", name]))
}

/// Returns the kind and the name that the pods of one workload share across its versions, within their namespace.
pub fn workload<'a>(meta: view::ObjectMeta<'a>, spec: view::PodSpec<'_>) -> Option<[&'a str; 2]> {
    let former = meta.annotations().get(WORKLOAD).filter(|name| is_name(name));
    let identity = match owner(meta) {
        // Each of these pods has an identity of its own.
        _ if meta.annotations().contains_key(CONFIG_SOURCE) => ["Pod", meta.name()],
        Some(["StatefulSet", _]) => ["StatefulSet", meta.name()],
        Some([kind, name]) => [kind, former.unwrap_or(name)],
        None => return None,
    };
    matches!(spec.restart_policy(), "" | "Always").then_some(identity)
}

/// Returns the name of the record for a pod in the node's store.
pub fn record_name(meta: view::ObjectMeta<'_>, spec: view::PodSpec<'_>) -> Option<String> {
    let [kind, name] = workload(meta, spec)?;
    let source = if has_replica_mark(meta) { "cluster" } else { "local" };
    Some(format!("{source}.{kind}.{name}"))
}

/// Returns the hash of a pod's template or manifest. It is empty if the pod's controller has no revisions.
pub fn version(meta: view::ObjectMeta<'_>) -> &str {
    let revision = meta.labels().get("controller-revision-hash").or(meta.labels().get(TEMPLATE_HASH));
    meta.annotations().get(STATIC_HASH).or(revision).unwrap_or_default()
}

/// Returns whether a pod runs in place of a failed version.
pub fn is_restored(meta: view::ObjectMeta<'_>) -> bool {
    meta.labels().contains_key(RESTORED)
}

/// Returns whether a replica runs on although the cluster does not have its pod.
pub fn is_held(meta: view::ObjectMeta<'_>) -> bool {
    meta.annotations().contains_key(HELD) && has_replica_mark(meta)
}

/// Returns whether a pod's condition `Ready` is true.
pub fn is_ready(status: view::PodStatus<'_>) -> bool {
    status.condition(reasons::READY).is_some_and(|ready| ready.status() == "True")
}

/// Returns whether the node has rejected or evicted a pod. A deletion or a shutdown is not the pod's fault.
pub fn has_failed(status: view::PodStatus<'_>) -> bool {
    status.phase() == "Failed" && !matches!(status.reason(), "" | reasons::TERMINATED | reasons::NODE_SHUTDOWN)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::replica::HAND_OVER;

    #[test]
    fn annotations_give_the_policy() {
        for (annotations, expected) in [
            (json!({}), None),
            (json!({TRIAL: "true"}), Some((60, 120))),
            (json!({TRIAL: "soon"}), Some((60, 120))),
            (json!({TRIAL: "10m"}), Some((600, 600))),
            (json!({TRIAL: "5s", DEADLINE: "9s"}), Some((5, 9))),
            (json!({HAND_OVER: "2m"}), None),
            (json!({HAND_OVER: "true", TRIAL: "false"}), None),
            (json!({TRIAL: "0s"}), None),
        ] {
            let found = policy(view::ObjectMeta::new(&json!({"annotations": annotations})));
            let found = found.map(|it| (it.settle.as_secs(), it.deadline.as_secs()));
            assert_eq!(found, expected, "{annotations}");
        }
    }

    #[test]
    fn mistyped_values_are_reported() {
        assert!(["60", "-1s", "25h", ""].iter().all(|value| problem(TRIAL, value).is_some()));
        assert!(["true", "false", "0s", "24h"].iter().all(|value| problem(TRIAL, value).is_none()));
    }
}
