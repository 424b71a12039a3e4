//! Lists the held and restored replicas in an annotation of the Node, because the cluster has no pods for them.

use std::sync::Arc;
use std::time::Duration;

use husk_api::trial;
use husk_api::trial::{CONDITION, HELD_PODS, RESTORED, REVERTED, WORKING_CONDITION};
use husk_apiserver::{Object, PODS};
use husk_util::{Allowance, idle};
use serde_json::{Value, json};
use tokio::time::Instant;

use crate::backoff::{pause, sleep_until};
use crate::context::{Context, store_error};
use crate::report::duties::{self, DutyChange};
use crate::{Backoff, Error, Patch, node};

/// Time after which a held pod is listed. An ordinary hand-over is shorter, and so causes no traffic.
const DELAY: Duration = Duration::from_secs(20);
/// Minimum interval between two patches. It grows while the list keeps changing.
const MIN_INTERVAL: Duration = Duration::from_secs(1);
const MAX_INTERVAL: Duration = Duration::from_secs(20);

/// Keeps the annotation up to date. Never returns.
pub(in crate::replica) async fn run(context: Arc<Context>) {
    let mut backoff = Backoff::new(MIN_INTERVAL, MAX_INTERVAL);
    let mut history = History { due: None, sent: Vec::new(), allowance: duties::allowance(&context.config) };

    loop {
        let started = Instant::now();
        if let Err(error) = send_next(&context, &mut history).await {
            tracing::debug!(%error, "cannot report the held pods; retrying");
        }

        if started.elapsed() > MIN_INTERVAL {
            backoff.reset();
        }
        pause(backoff.next_delay()).await;
    }
}

/// Waits until the annotation is wrong, and corrects it.
async fn send_next(context: &Context, history: &mut History) -> Result<(), Error> {
    let mut changes = context.watch_local(&PODS).map_err(store_error)?;
    let mut annotations = context.annotations.subscribe();

    loop {
        let mut pods = context.objects().read_all(&PODS.scope(None)).await.map_err(store_error)?;
        pods.retain(|pod| trial::is_held(pod.meta()) && !pod.is_terminating());
        let entries = Vec::from_iter(pods.into_iter().map(Entry::new));

        let now = Instant::now();
        history.due = history.due.or(Some(now + DELAY)).filter(|_| !entries.is_empty());

        let known = annotations.borrow_and_update().as_ref().map(|all| all[HELD_PODS].clone());
        let is_urgent =
            known.as_ref().is_some_and(Value::is_string) || entries.iter().any(|it| it.state == State::Restored);
        let change = duty_change(&history.sent, &entries);
        let wake = history.due.filter(|due| !is_urgent && now < *due).or(change.wait_until(&history.allowance, now));

        let wanted = match entries.is_empty() {
            true => Value::Null,
            false => Value::from_iter(entries.iter().map(Entry::to_value)).to_string().into(),
        };
        if wake.is_none() && known.is_some_and(|known| known != wanted) {
            let patch = json!({"metadata": {"annotations": {HELD_PODS: wanted}}});
            let path = node::path(&context.config.node_name);
            context.client.metadata_only().patch(&path, Patch::Merge, &patch).await?;

            if change != DutyChange::Other {
                history.allowance.spend(now);
            }
            history.sent = entries;
            return Ok(());
        }

        loop {
            tokio::select! {
                change = idle(changes.next_update()) => {
                    let change = change.map_err(store_error)?;
                    if change.before.iter().chain(&change.after).any(|pod| trial::is_held(pod.meta())) {
                        break;
                    }
                }
                Ok(()) = annotations.changed() => break,
                () = sleep_until(wake) => break,
            }
        }
    }
}

/// The progress of the reports.
struct History {
    /// The time from which held pods are listed.
    due: Option<Instant>,
    /// The list that was sent last.
    sent: Vec<Entry>,
    allowance: Allowance,
}

/// A pod in the annotation.
struct Entry {
    /// The replica.
    pod: Object,
    state: State,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    /// The pod waits for a successor, or runs for a comparison with one.
    Held,
    /// The pod runs in place of a version that has failed.
    Restored,
}

impl Entry {
    fn new(pod: Object) -> Self {
        let is_reverted = pod.pod_status().condition(CONDITION).is_some_and(|it| it.reason() == REVERTED);
        let state = if trial::is_restored(pod.meta()) && is_reverted { State::Restored } else { State::Held };
        Self { pod, state }
    }

    /// Returns the message about the pod's failing duties, if it has any.
    fn duties(&self) -> Option<&str> {
        self.pod.pod_status().condition(WORKING_CONDITION).map(|condition| condition.message())
    }

    fn without_duties(&self) -> Value {
        let pod = &self.pod;
        let meta = pod.meta();
        let [kind, name] = trial::owner(meta).unwrap_or_default();
        let images = Value::from_iter(pod.pod_spec().containers().map(|container| container.image()));
        let state = match self.state {
            State::Held => "Held",
            State::Restored => "Restored",
        };

        json!({
            "namespace": pod.namespace(), "kind": kind, "name": name, "pod": pod.name(), "revision": trial::version(meta),
            "images": images, "state": state, "ready": trial::is_ready(pod.pod_status()),
            "message": meta.annotations().get(RESTORED).unwrap_or_default(),
        })
    }

    fn to_value(&self) -> Value {
        let mut entry = self.without_duties();
        if let Some(duties) = self.duties() {
            entry["duties"] = duties.into();
        }
        entry
    }
}

/// Classifies the step from one list to the next.
fn duty_change(old: &[Entry], new: &[Entry]) -> DutyChange {
    let pairs = || old.iter().zip(new);
    if old.len() != new.len()
        || pairs().any(|(old, new)| old.without_duties() != new.without_duties())
        || pairs().all(|(old, new)| old.duties() == new.duties())
    {
        DutyChange::Other
    } else if pairs().any(|(old, new)| old.duties().is_none() && new.duties().is_some()) {
        DutyChange::Start
    } else {
        DutyChange::Update
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns a restored pod whose trial has this reason.
    fn entry(reason: &str, duties: Option<&str>) -> Entry {
        let mut conditions = vec![json!({"type": CONDITION, "status": "False", "reason": reason})];
        conditions.extend(duties.map(|it| json!({"type": WORKING_CONDITION, "status": "False", "message": it})));

        let pod = json!({"metadata": {"name": "p", "labels": {RESTORED: "uid"}}, "status": {"conditions": conditions}});
        Entry::new(Object::from_value(&pod))
    }

    #[test]
    fn pod_is_restored_only_after_the_verdict() {
        let compared = entry("OnTrial", None).to_value();
        assert!(compared["state"] == "Held" && compared.get("duties").is_none(), "{compared}");

        let restored = entry(REVERTED, Some("container c: a=late")).to_value();
        assert_eq!([&restored["state"], &restored["duties"]], ["Restored", "container c: a=late"]);
    }

    #[test]
    fn only_updates_of_a_failure_can_wait() {
        for (old, reason, new, expected) in [
            (None, REVERTED, Some("a"), DutyChange::Start),
            (Some("a"), REVERTED, Some("b"), DutyChange::Update),
            (Some("a"), REVERTED, None, DutyChange::Update),
            (Some("a"), REVERTED, Some("a"), DutyChange::Other),
            (Some("a"), "OnTrial", None, DutyChange::Other),
        ] {
            assert_eq!(duty_change(&[entry(REVERTED, old)], &[entry(reason, new)]), expected, "{old:?} {new:?}");
        }
        assert_eq!(duty_change(&[entry(REVERTED, Some("a"))], &[]), DutyChange::Other);
    }
}
