//! Reports errors in static pod manifests as events (META-12). The event is on the pod, which keeps running unchanged,
//! or on the node if the file's pod is unknown. There is one event per pod and one for all unattributed files; the log
//! has the details.

use std::collections::HashSet;
use std::time::Duration;

use husk_api::static_pod::PodName;
use husk_apiserver::{Involved, Objects};
use husk_core::event::EventKind;
use husk_util::{SmallMap, idle};
use serde_json::json;
use tokio::sync::watch;
use tokio::time::{Instant, interval_at};

use crate::sources::static_pods::ManifestProblem;

/// The reason that upstream uses for an invalid static pod.
const REASON: &str = "FailedValidation";
/// Interval at which a persistent error is reported again, because events are kept for only an hour.
const REPEAT_INTERVAL: Duration = Duration::from_mins(30);

/// The event message for each pod. The key `None` stands for the node.
type Messages = SmallMap<Option<PodName>, String>;

/// Records events for manifest errors for as long as the agent runs. No event is recorded when an error is fixed.
pub(crate) async fn report_errors(mut problems: watch::Receiver<Vec<ManifestProblem>>, objects: Objects, node: String) {
    let mut repeat = interval_at(Instant::now() + REPEAT_INTERVAL, REPEAT_INTERVAL);
    repeat.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    let mut reported = Messages::default();
    loop {
        tokio::select! {
            changed = idle(problems.changed()) => match changed {
                Ok(()) => {}
                // The static pod reconciler has stopped.
                Err(_) => idle(std::future::pending()).await,
            },
            _ = repeat.tick() => reported = Messages::default(),
        }
        let messages_by_pod = messages_by_pod(&problems.borrow_and_update());
        for (pod, message) in messages_by_pod.iter() {
            if reported.get(pod) != Some(message) {
                record(&objects, &node, pod.as_ref(), message).await;
            }
        }
        reported = messages_by_pod;
    }
}

/// Returns one message per pod, with its first error and the number of further errors.
fn messages_by_pod(problems: &[ManifestProblem]) -> Messages {
    let mut by_pod: SmallMap<Option<&PodName>, Vec<&ManifestProblem>> = SmallMap::default();
    for problem in problems {
        for pod in problem.pods.iter() {
            by_pod.get_or_insert_with(Some(pod), Default::default).push(problem);
        }
        if problem.pods.is_empty() {
            by_pod.get_or_insert_with(None, Default::default).push(problem);
        }
    }
    by_pod.into_iter().map(|(pod, problems)| (pod.cloned(), message(pod, &problems))).collect()
}

fn message(pod: Option<&PodName>, problems: &[&ManifestProblem]) -> String {
    let files = problems.iter().map(|problem| &problem.problem.file).collect::<HashSet<_>>().len();
    let summary = match (pod, files) {
        (Some(PodName { name, .. }), _) => format!("Error validating pod {name} from file, ignoring"),
        (None, 1) => "Error in a file of static pods, ignoring".into(),
        (None, files) => format!("Errors in {files} files of static pods, ignoring; the first"),
    };
    let first = problems.first().map(|problem| problem.to_string()).unwrap_or_default();
    match problems.len() {
        1 => format!("{summary}: {first}"),
        all => format!("{summary}: {first} (and {} more)", all - 1),
    }
}

async fn record(objects: &Objects, node: &str, pod: Option<&PodName>, message: &str) {
    let object = pod.map(
        |PodName { namespace, name, uid }| json!({"metadata": {"namespace": namespace, "name": name, "uid": uid}}),
    );
    let about = object.as_ref().map_or(Involved::Node, Involved::Pod);
    if let Err(error) = objects.record_occurrence(about, node, EventKind::Warning, REASON, message).await {
        tracing::warn!(%error, message, "cannot record an event for a static pod");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_event_per_pod_and_one_for_node() {
        let problem = |n: usize| husk_api::Problem {
            file: format!("{n}.yaml"),
            document: 1,
            line: None,
            path: String::new(),
            message: "is no manifest".into(),
        };
        let web = PodName { namespace: "default".into(), name: "web".into(), uid: "u".into() };
        let mut problems: Vec<_> =
            (0..10_000).map(|n| ManifestProblem { problem: problem(n), pods: [].into() }).collect();
        problems.push(ManifestProblem { problem: problem(0), pods: [web.clone()].into() });
        let messages: Vec<_> = messages_by_pod(&problems).into_iter().collect();
        let node_message = "Errors in 10000 files of static pods, ignoring; the first: 0.yaml, document 1: is no manifest (and 9999 more)";
        let pod_message = "Error validating pod web from file, ignoring: 0.yaml, document 1: is no manifest";
        assert_eq!(messages, [(None, node_message.to_owned()), (Some(web), pod_message.to_owned())]);
        assert_eq!(messages_by_pod(&[]), Messages::default());
    }
}
