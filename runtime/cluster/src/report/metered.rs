//! Decides which statuses and events can wait on a metered link, where each status costs the pod's size twice.

use std::collections::VecDeque;
use std::time::Duration;

use husk_api::{trial, view};
use husk_core::reasons::READY;
use serde_json::Value;
use tokio::time::Instant;

use crate::context::event_queue::MAX_QUEUED;
use crate::json::{condition, is_equivalent, is_terminal, is_terminating, text};

/// Number of restarts that are reported at once.
const PROMPT_RESTARTS: i64 = 3;
/// Minimum time between two reports of one series of events. The cluster deletes an event after an hour.
const REPEAT_INTERVAL: Duration = Duration::from_mins(50);
/// Number of a pod's series in that time beyond which a guest's warning is sent only if it recurs.
const MAX_POD_SERIES: usize = 25;
/// Reasons of the normal events that add nothing to a pod's status.
const ROUTINE: [&str; 7] = ["Pulling", "Compiling", "Pulled", "Created", "Started", "Killing", "HandOver"];

/// The reason why a status is likely to be superseded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Transient {
    /// A new pod is on its way to readiness.
    Starting,
    /// The cluster already shows the pod in a back-off.
    Failing,
    /// As `Failing`, but the containers run again. The sum of their restarts identifies the attempt.
    Recovering(i64),
}

impl Transient {
    /// Classifies the status `desired` for the cluster's pod. Returns `None` if it must be sent at once.
    pub(crate) fn from_status(desired: &Value, remote: &Value) -> Option<Self> {
        let pod = view::Pod::new(remote);
        let old = pod.status();
        let new = view::PodStatus::new(desired);
        let is_ready = |status: &Value| condition(status, READY)["status"] == "True";

        // Under the policy `Never`, the status is the record that a container has run.
        let is_decisive = pod.spec().restart_policy() == "Never" || is_terminating(remote) || is_terminal(new.phase());
        let has_problem = !matches!(new.reason(), "" | "Preparing");
        if is_decisive || has_problem || is_ready(&remote["status"]) || verdict(desired) != verdict(&remote["status"]) {
            return None;
        }

        // Rollouts read these, and only a user's change or a trial sets them.
        let differs = |kind: &&str| old.condition(kind).is_some() != new.condition(kind).is_some();
        if [trial::VARIABLES_CONDITION, trial::WAITING_CONDITION].iter().any(differs) {
            return None;
        }

        // `kubectl debug` waits for the status of its container.
        if !is_equivalent(&desired["ephemeralContainerStatuses"], &remote["status"]["ephemeralContainerStatuses"]) {
            return None;
        }

        if let Some(cause) = containers(old).find_map(back_off) {
            let is_running = new.container_statuses().all(|container| container.state().running().is_set());
            let has_other_cause = containers(new).find_map(back_off).is_some_and(|other| other != cause);
            return match cause {
                BackOff::Crash if is_running => Some(Self::Recovering(containers(new).map(restarts).sum())),
                BackOff::Pull if !containers(new).any(|container| back_off(container).is_some()) => None,
                _ => (!has_other_cause).then_some(Self::Failing),
            };
        }

        let is_starting = old.phase() == "Pending" && !is_ready(desired) && containers(new).all(has_not_failed);
        is_starting.then_some(Self::Starting)
    }

    /// Returns the time for which such a status waits.
    fn delay(self) -> Duration {
        Duration::from_secs(match self {
            Self::Starting => 15,
            Self::Recovering(_) => 60,
            Self::Failing => 600,
        })
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum BackOff {
    Crash,
    Pull,
}

fn containers(status: view::PodStatus<'_>) -> impl Iterator<Item = view::ContainerStatus<'_>> {
    status.init_container_statuses().chain(status.container_statuses())
}

fn restarts(container: view::ContainerStatus<'_>) -> i64 {
    container.restart_count().unwrap_or_default()
}

fn back_off(container: view::ContainerStatus<'_>) -> Option<BackOff> {
    match container.state().waiting().reason() {
        "CrashLoopBackOff" if restarts(container) >= PROMPT_RESTARTS => Some(BackOff::Crash),
        "ImagePullBackOff" | "ErrImagePull" => Some(BackOff::Pull),
        _ => None,
    }
}

fn has_not_failed(container: view::ContainerStatus<'_>) -> bool {
    restarts(container) == 0
        && matches!(container.state().waiting().reason(), "" | "ContainerCreating" | "PodInitializing")
}

/// Returns the outcome of the pod's trial, or `None` while there is none.
fn verdict(status: &Value) -> Option<(&Value, &str)> {
    let committed = condition(status, trial::CONDITION);
    (committed.is_object() && committed["reason"] != "OnTrial")
        .then(|| (&committed["status"], text(&committed["reason"])))
}

/// The wait of one pod's unsent status. The caller passes in the time.
#[derive(Default)]
pub(crate) struct Deferral {
    /// The time since which the cluster's status has been outdated.
    outdated: Option<Instant>,
    /// The current state, and its start.
    state: Option<(Transient, Instant)>,
}

impl Deferral {
    /// Returns the time at which a status in this state is sent.
    pub(crate) fn due(&mut self, state: Transient, now: Instant) -> Instant {
        self.state.take_if(|(known, _)| *known != state);
        let entered = self.state.get_or_insert((state, now)).1;
        let outdated = *self.outdated.get_or_insert(now);

        // The short runs between crashes must not postpone the report of the crashes.
        let since = if state == Transient::Failing { outdated } else { entered };
        since + state.delay()
    }
}

/// The series of events that were sent recently, oldest first. The caller passes in the time.
#[derive(Default)]
pub(crate) struct EventFilter(VecDeque<(String, Instant)>);

impl EventFilter {
    /// Returns whether an event is worth its traffic. The node's own API has all of them.
    pub(crate) fn admits(&mut self, event: &Value, now: Instant) -> bool {
        self.0.retain(|(_, sent)| now < *sent + REPEAT_INTERVAL);

        let is_routine = event["type"] == "Normal" && ROUTINE.contains(&text(&event["reason"]));
        let key = series_key(event);
        let is_repeated = self.0.iter().any(|(name, _)| *name == key);

        let pod = text(&event["involvedObject"]["name"]);
        let of_pod = self.0.iter().filter(|(name, _)| name.rsplit_once('.').is_some_and(|(owner, _)| owner == pod));
        let is_flood = event["reason"] == "ContainerWarning" && event["count"] == 1 && of_pod.count() >= MAX_POD_SERIES;
        event["involvedObject"]["kind"] != "Pod" || !(is_routine || is_repeated || is_flood)
    }

    /// Records that the cluster has received an event.
    pub(crate) fn sent(&mut self, event: &Value, now: Instant) {
        self.0.push_back((series_key(event), now));
        if self.0.len() > MAX_QUEUED {
            self.0.pop_front();
        }
    }
}

/// Returns the name of an event's series. A guest's warnings that differ only in their numbers count as one series.
fn series_key(event: &Value) -> String {
    if event["reason"] != "ContainerWarning" {
        return text(&event["metadata"]["name"]).to_owned();
    }

    let pod = &event["involvedObject"];
    let letters: String = text(&event["message"]).chars().filter(|character| character.is_alphabetic()).collect();
    format!("{}.{}{letters}", text(&pod["name"]), text(&pod["uid"]))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn waiting(reason: &str, restarts: u64) -> Value {
        json!({"phase": "Running", "containerStatuses": [{"restartCount": restarts, "state": {"waiting": {"reason": reason}}}]})
    }

    fn ready(restarts: u64) -> Value {
        json!({
            "phase": "Running", "conditions": [{"type": "Ready", "status": "True"}],
            "containerStatuses": [{"restartCount": restarts, "state": {"running": {}}}],
        })
    }

    fn pod(status: &Value) -> Value {
        json!({"spec": {"restartPolicy": "Always"}, "status": status})
    }

    /// Returns the seconds of three hours at which the status of a pod in a known crash loop is sent.
    fn reports(status_at: fn(u64) -> Value) -> Vec<u64> {
        let start = Instant::now();
        let mut remote = pod(&waiting("CrashLoopBackOff", 3));
        let mut deferral = Deferral::default();
        let mut sent = Vec::new();

        for second in (0..3 * 3600).step_by(4) {
            let now = start + Duration::from_secs(second);
            let status = status_at(second);
            if status != remote["status"]
                && Transient::from_status(&status, &remote).is_none_or(|state| deferral.due(state, now) <= now)
            {
                remote = pod(&status);
                deferral = Deferral::default();
                sent.push(second);
            }
        }
        sent
    }

    #[test]
    fn crash_loop_is_reported_four_times_an_hour() {
        let sent = reports(|second| match second % 300 {
            0..8 => ready(4 + second / 300),
            _ => waiting("CrashLoopBackOff", 4 + second / 300),
        });
        assert_eq!(sent.len(), 12, "{sent:?}");
    }

    #[test]
    fn recovery_and_the_next_crash_are_reported() {
        assert_eq!(reports(|second| if second < 400 { ready(4) } else { waiting("CrashLoopBackOff", 4) }), [60, 400]);
    }

    #[test]
    fn results_never_wait() {
        let pending = json!({"phase": "Pending"});
        let looping = waiting("CrashLoopBackOff", 5);
        let mut failed = looping.clone();
        failed["conditions"] = json!([{"type": trial::CONDITION, "status": "False", "reason": "Failed"}]);
        let mut outdated = looping.clone();
        outdated["conditions"] = json!([{"type": trial::VARIABLES_CONDITION, "status": "False"}]);
        assert_eq!(Transient::from_status(&waiting("ContainerCreating", 0), &pod(&pending)), Some(Transient::Starting));

        for (old, new) in [
            (&pending, ready(0)),
            (&pending, waiting("ErrImagePull", 0)),
            (&pending, json!({"phase": "Pending", "reason": "PreparationFailed"})),
            (&waiting("ImagePullBackOff", 0), ready(0)),
            (&waiting("CrashLoopBackOff", 2), ready(3)),
            (&looping, json!({"phase": "Pending", "reason": "Reverted"})),
            (&looping, json!({"phase": "Failed"})),
            (&looping, waiting("ErrImagePull", 5)),
            (&looping, failed),
            (&looping, outdated),
        ] {
            assert_eq!(Transient::from_status(&new, &pod(old)), None, "{new}");
        }
    }

    #[test]
    fn warning_is_repeated_once_an_hour() {
        let event = |kind: &str, reason: &str| json!({"metadata": {"name": reason}, "involvedObject": {"kind": "Pod"}, "type": kind, "reason": reason});
        let now = Instant::now();
        let mut filter = EventFilter::default();
        filter.sent(&event("Warning", "BackOff"), now);

        assert!(!filter.admits(&event("Normal", "Started"), now));
        assert!(!filter.admits(&event("Warning", "BackOff"), now));
        assert!(filter.admits(&event("Warning", "Unhealthy"), now));
        assert!(filter.admits(&event("Warning", "BackOff"), now + REPEAT_INTERVAL));
    }

    #[test]
    fn only_lasting_guest_warnings_pass_in_a_flood() {
        let warning = |number: usize, count: u32| {
            json!({
                "message": format!("{} {count}", "x".repeat(number)),
                "involvedObject": {"kind": "Pod", "name": "pod"},
                "reason": "ContainerWarning", "count": count,
            })
        };
        let now = Instant::now();
        let mut filter = EventFilter::default();
        for number in 0..MAX_POD_SERIES {
            assert!(filter.admits(&warning(number, 1), now));
            filter.sent(&warning(number, 1), now);
        }

        assert!(!filter.admits(&warning(1, 2), now), "only the number differs");
        assert_eq!([1, 2].map(|count| filter.admits(&warning(99, count), now)), [false, true]);
    }
}
