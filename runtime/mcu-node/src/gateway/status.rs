//! The statuses of a board's pods. It does no I/O and reads no clock.

use std::collections::BTreeMap;

use husk_api::json::{has_finished, items};
use jiff::Timestamp;
use serde_json::{Value, json};

use super::clock::Clock;
use super::document::Obstacle;

/// The lists of containers in a spec, and those of their statuses.
pub(super) const LISTS: [(&str, &str); 2] =
    [("initContainers", "initContainerStatuses"), ("containers", "containerStatuses")];
/// The exit code of a container whose end nobody has seen, as in the kubelet.
const UNKNOWN_EXIT: i32 = 137;

fn seconds(time: Timestamp) -> String {
    Timestamp::from_second(time.as_second()).unwrap_or(time).to_string()
}

/// Completes a status from the board, whose container IDs are unique only within the pod that it knows as `id`.
pub(super) fn of_board(mut status: Value, pod: &Value, id: &str) -> Value {
    for (_, statuses) in LISTS {
        for container in statuses_mut(&mut status, statuses) {
            for pointer in ["/containerID", "/state/terminated/containerID", "/lastState/terminated/containerID"] {
                if let Some(Value::String(text)) = container.pointer_mut(pointer) {
                    *text = text.replacen("://", &format!("://{id}-"), 1);
                }
            }
        }
    }

    let generation = &pod["metadata"]["generation"];
    if generation.is_number() {
        status["observedGeneration"] = generation.clone();
        statuses_mut(&mut status, "conditions").for_each(|it| it["observedGeneration"] = generation.clone());
    }
    complete(status, pod)
}

/// Corrects the times in a status for the drift of the board's clock.
pub(super) fn correct_times(status: &mut Value, clock: &Clock) {
    status.as_array_mut().into_iter().flatten().for_each(|item| correct_times(item, clock));

    for (key, value) in status.as_object_mut().into_iter().flatten() {
        let text = value.as_str().filter(|_| key.ends_with("At") || key.ends_with("Time"));
        match text.and_then(|text| text.parse().ok()) {
            Some(time) => *value = clock.correct(time).to_string().into(),
            None => correct_times(value, clock),
        }
    }
}

/// Adds to a status what only the object has.
fn complete(mut status: Value, pod: &Value) -> Value {
    for (list, statuses) in LISTS {
        for (container, status) in items(&pod["spec"][list]).iter().zip(statuses_mut(&mut status, statuses)) {
            status["image"] = container["image"].clone();
        }
    }

    // The board's clock stands still while it has no power.
    for field in ["startTime", "qosClass"].into_iter().filter(|field| pod["status"][field].is_string()) {
        status[field] = pod["status"][field].clone();
    }
    status
}

fn statuses_mut<'a>(status: &'a mut Value, list: &str) -> impl Iterator<Item = &'a mut Value> + use<'a> {
    status.get_mut(list).and_then(Value::as_array_mut).into_iter().flatten()
}

/// Returns the status of a pod that is not running on the board. It is pending, because its controller would replace a
/// failed one at once.
pub(super) fn waiting(pod: &Value, obstacle: &Obstacle, now: Timestamp) -> Value {
    let Obstacle { reason, message } = obstacle;
    let since = pod["status"]["startTime"].as_str().map_or_else(|| seconds(now), str::to_owned);
    let condition = |kind: &str, status: &str| json!({"type": kind, "status": status, "lastTransitionTime": since});

    let conditions = [("PodScheduled", "True"), ("ContainersReady", "False"), ("Ready", "False")];
    let conditions = conditions.map(|(kind, status)| condition(kind, status));
    let mut status = json!({"phase": "Pending", "message": message, "startTime": since, "conditions": conditions});

    for (list, statuses) in LISTS.into_iter().filter(|(list, _)| !items(&pod["spec"][list]).is_empty()) {
        let state = json!({"waiting": {"reason": reason, "message": message}});
        let waits = |container: &Value| json!({"name": container["name"], "imageID": "", "ready": false, "restartCount": 0, "state": state});
        status[statuses] = items(&pod["spec"][list]).iter().map(waits).collect();
    }
    complete(status, pod)
}

/// Returns the final status of a pod that has left the board. `exits` has the known exit codes by container index.
pub(super) fn ended(pod: &Value, exits: &BTreeMap<u8, i32>, now: Timestamp) -> Value {
    let mut status = pod["status"].clone();
    if has_finished(pod) {
        return status;
    }

    let mut index = 0;
    for (_, statuses) in LISTS {
        for container in statuses_mut(&mut status, statuses) {
            if let Some(running) = container["state"].get("running").cloned() {
                let code = exits.get(&index).copied();
                let reason =
                    code.map_or("ContainerStatusUnknown", |code| if code == 0 { "Completed" } else { "Error" });
                container["state"] = json!({"terminated": {
                    "exitCode": code.unwrap_or(UNKNOWN_EXIT), "reason": reason, "containerID": container["containerID"],
                    "startedAt": running["startedAt"], "finishedAt": seconds(now),
                }});
            }
            container["ready"] = false.into();
            container["started"] = false.into();
            index += 1;
        }
    }

    let is_readiness =
        |condition: &&mut Value| ["Ready", "ContainersReady"].iter().any(|kind| condition["type"] == *kind);
    statuses_mut(&mut status, "conditions")
        .filter(is_readiness)
        .for_each(|condition| condition["status"] = "False".into());

    let containers = items(&status["containerStatuses"]);
    let has_succeeded =
        !containers.is_empty() && containers.iter().all(|it| it["state"]["terminated"]["exitCode"] == 0);
    status["phase"] = if has_succeeded { "Succeeded" } else { "Failed" }.into();
    status
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pod_ends_with_the_exit_codes_that_the_board_has_reported() {
        let running = json!({"state": {"running": {"startedAt": "1970-01-01T00:00:00Z"}}, "ready": true});
        let pod =
            json!({"status": {"phase": "Running", "initContainerStatuses": [running], "containerStatuses": [running]}});
        let end = |exits: &[(u8, i32)]| {
            let status = ended(&pod, &exits.iter().copied().collect(), Timestamp::UNIX_EPOCH);
            (status["phase"].clone(), status["containerStatuses"][0]["state"]["terminated"]["exitCode"].clone())
        };

        assert_eq!(end(&[(0, 143), (1, 0)]), (json!("Succeeded"), json!(0)));
        assert_eq!(end(&[(1, 143)]), (json!("Failed"), json!(143)));
        assert_eq!(end(&[]), (json!("Failed"), json!(137)));
    }

    #[test]
    fn waiting_status_is_stable() {
        let mut pod = json!({"spec": {"containers": [{"name": "a", "image": "meter:1"}]}});
        let obstacle = Obstacle::new("OutOfmemory", "no room");
        pod["status"] = waiting(&pod, &obstacle, Timestamp::UNIX_EPOCH);

        assert_eq!(pod["status"]["containerStatuses"][0]["image"], "meter:1");
        assert_eq!(waiting(&pod, &obstacle, Timestamp::MAX), pod["status"]);
    }
}
