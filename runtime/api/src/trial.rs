//! The annotations and records of the trial of pods, which the agent, the kubelet and the replication share.
//!
//! A workload has one record in [`RECORDS`], with these fields:
//!
//! | Field | Contents |
//! |---|---|
//! | `good` | The `version` to return to, its `pod`, and its configuration as `kept`. See [`KEPT`]. |
//! | `candidate` | The `version` on trial, the `uid` of its pod, its `kept` configuration and the agent's `starts` |
//! | `failed` | The `version` that was reverted last, its `pod`, the `uids` of its pods and the `cause` |
//!
//! The following fields are optional. A *level* is the number of a container's failing duties, 2^32 if it is unready or
//! fulfils none, and one more if it does not run.
//!
//! | Field | Contents |
//! |---|---|
//! | `good.reports` | The levels that its guests reported at the commit |
//! | `good.started` | Its configuration before the edits with which it has not started yet |
//! | `good.swaps` | The number of times that `good.started` and `good.kept` were exchanged because it did not start |
//! | `candidate.before` | The levels of the good version just before the change |
//! | `failed.levels`, `failed.logs` | The levels that failed the trial, and the end of each container's log |
//! | `failed.waiting`, `failed.blamed` | Whether the good version fails too, or has worked since the revert |
//! | `failed.repeat`, `failed.repeated` | Whether the trial is to be repeated although it is blamed, or has been |
//! | `failed.retries`, `failed.turns` | The number of further trials in place of a working, and of a failing, version |
//! | `failed.lastTurn` | The limit of `failed.turns`, once it has failed alone |

use std::time::Duration;

use husk_core::reasons;
use serde_json::Value;

use crate::duration::parse_signed;
use crate::replica::{CONFIG_SOURCE, HAND_OVER, HELD, has_replica_mark};
use crate::untyped::items;
use crate::view;

/// The annotation with the time for which a new version must stay ready, or `true` or `false`.
pub const TRIAL: &str = "husk.dev/trial";
/// The annotation with the time within which a new version must become ready.
pub const DEADLINE: &str = "husk.dev/trial-deadline";
/// The annotation with the former name of a renamed workload.
pub const WORKLOAD: &str = "husk.dev/workload";
/// The label of a pod that runs the last good version in place of a failed one. On a replica, its value is the uid of
/// the original pod. The annotation of the same name holds the cause.
pub const RESTORED: &str = "husk.dev/restored";
/// The annotation that pins a held or restored pod. In its JSON, `images` maps names to image IDs, and `objects` maps
/// `RESOURCE/NAME` to a name in [`KEPT_OBJECTS`], which is empty if the object did not exist.
pub const KEPT: &str = "husk.dev/kept";
/// The pod condition that reports the state of the trial.
pub const CONDITION: &str = "husk.dev/Committed";
/// The reason of that condition, and of the cluster's pod, after a return to the last good version.
pub const REVERTED: &str = "Reverted";
/// The start of that condition's message while a version is not blamed, because its predecessor fails too.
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
/// The annotation in which a Node lists its held and restored pods, in JSON.
pub const HELD_PODS: &str = "husk.dev/held-pods";
/// The annotation with the digest of a static pod's manifest.
pub const STATIC_HASH: &str = "kubernetes.io/config.hash";

/// The resource of the records. The API does not serve it.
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

/// Returns the message about the failed version of a record.
pub fn cause(record: &Value) -> String {
    let prefix = if record["failed"]["waiting"] == true { WAITING } else { "" };
    format!("{prefix}{}", record["failed"]["cause"].as_str().unwrap_or_default())
}

/// Returns the terms for a pod or a template. A mistyped value counts as the default, which is safer than
/// no trial.
pub fn policy(meta: view::ObjectMeta<'_>) -> Option<Policy> {
    let annotations = meta.annotations();
    let value = annotations.get(TRIAL).filter(|value| !is_off(value))?;

    let settle = duration(value).unwrap_or(DEFAULT_SETTLE);
    let deadline = annotations.get(DEADLINE).and_then(duration).unwrap_or(settle.max(DEFAULT_DEADLINE));
    Some(Policy { settle, deadline })
}

/// Returns the problem with the value of an annotation of the trial, if it has one.
pub fn problem(key: &str, value: &str) -> Option<&'static str> {
    match key {
        TRIAL if value == "true" || is_off(value) => None,
        TRIAL | DEADLINE if duration(value).is_none() => {
            Some("it is not a duration of up to 24h; write a value such as 90s")
        }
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

/// Returns whether a record has a version that is worth returning to.
pub fn has_fallback(record: &Value) -> bool {
    record["good"].is_object() && record["good"]["broken"] != true
}

/// Returns whether the pod with this uid has failed a trial.
pub fn was_reverted(record: &Value, uid: &str) -> bool {
    items(&record["failed"]["uids"]).iter().any(|failed| failed == uid)
}

/// Returns whether a pod must not run. In a cluster each new pod gets a trial. The node's own controllers would create
/// pods without end, so there the verdict covers the version.
pub fn is_rejected(record: &Value, meta: view::ObjectMeta<'_>) -> bool {
    let failed = &record["failed"];
    let is_covered =
        if has_replica_mark(meta) { was_reverted(record, meta.uid()) } else { failed["version"] == version(meta) };
    is_covered && failed["retry"] != true && !is_restored(meta)
}

/// The way in which a pod uses a ConfigMap or a Secret.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Usage {
    /// A container reads it when it starts.
    Environment,
    /// Changes reach the running containers.
    Volume,
}

/// Calls `visit` with the resource and the name of each ConfigMap and Secret in a pod's variables and volumes.
pub fn visit_configuration(spec: view::PodSpec<'_>, visit: &mut dyn FnMut(&'static str, &str, Usage)) {
    let mut add = |config_map: &str, secret: &str, usage: Usage| {
        for (resource, name) in [("configmaps", config_map), ("secrets", secret)] {
            if !name.is_empty() {
                visit(resource, name, usage);
            }
        }
    };

    for container in spec.all_containers() {
        for source in container.env_from() {
            add(source.config_map_ref().name(), source.secret_ref().name(), Usage::Environment);
        }
        for source in container.env().map(|variable| variable.value_from()) {
            add(source.config_map_key_ref().name(), source.secret_key_ref().name(), Usage::Environment);
        }
    }
    for volume in spec.volumes() {
        add(volume.config_map().name(), volume.secret().secret_name(), Usage::Volume);
        for source in volume.projected().sources() {
            add(source.config_map().name(), source.secret().name(), Usage::Volume);
        }
    }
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
