//! Serves the end of the log of a pod that has failed its trial. The pod is gone, and its workload's record has the log.

use husk_api::bundle::RELEASES;
use husk_api::json::{name, uid};
use husk_api::trial::{RECORDS, Record};
use husk_api::{trial, view};

use crate::backend::{LogLine, LogSource, Target};
use crate::http::api::Api;
use crate::storage::{Key, Scope, Shared};

/// Returns the reverted pod with this name. It has no status.
pub(crate) async fn pod(api: &Api, namespace: &str, wanted: &str) -> Option<Shared> {
    let records = api.objects().read_all(&Scope { resource: RECORDS.into(), namespace: Some(namespace.into()) }).await;
    let mut pods = records.ok()?.into_iter().map(|record| record.field("failed").get("pod").to_value());
    pods.find(|pod| name(pod) == wanted).map(Shared::new)
}

/// Returns the log of such a pod. It is also the previous log of the pod that works in its place, and may have its name.
pub(super) async fn log(api: &Api, target: Target<'_>, previous: bool) -> Option<LogSource> {
    let pod = view::Pod::new(target.pod);
    let mut containers = pod.status().init_container_statuses().chain(pod.status().container_statuses());
    let is_crashing = !trial::is_ready(pod.status()) && containers.any(|it| it.last_state().terminated().is_set());
    let reverted = pod.status().condition(trial::CONDITION).filter(|it| it.reason() == trial::REVERTED);
    if let Some(condition) = reverted.filter(|_| previous && !is_crashing)
        && let Some(log) = log_of_release(api, pod, target.container).await
    {
        let note = format!("husk: this is the log of the pod that has failed; {}", condition.message());
        return Some(source(&log, &note, pod.meta().creation_timestamp().unwrap_or_default()));
    }

    let is_stand_in = previous && trial::is_restored(pod.meta()) && !is_crashing;
    if !is_stand_in && pod.status().is_set() {
        return None;
    }

    let key = Key::new(RECORDS, pod.meta().namespace(), &trial::record_name(pod.meta(), pod.spec())?);
    let failed = Record::decode(api.objects().read(&key).await.ok()??.to_value()).ok()?.failed?;
    let log = failed.logs.get(target.container).filter(|_| is_stand_in || uid(&failed.pod) == uid(target.pod))?;

    let note = format!("husk: this is the log of the reverted pod {}: {}", name(&failed.pod), failed.cause);
    Some(source(log, &note, &failed.at))
}

/// Returns the log that a container of the same workload has left when its release was reverted.
async fn log_of_release(api: &Api, pod: view::Pod<'_>, container: &str) -> Option<String> {
    let workload = format!("{}/{}", pod.meta().namespace(), trial::record_name(pod.meta(), pod.spec())?);
    let records = api.objects().read_all(&Scope { resource: RELEASES.into(), namespace: None }).await.ok()?;
    records.iter().find_map(|record| Some(record.spec().get("logs").get(&workload).get(container).as_str()?.to_owned()))
}

fn source(log: &str, note: &str, time: &str) -> LogSource {
    let time = time.parse().unwrap_or_default();
    let lines = log.lines().chain([note]).map(|line| LogLine { time, text: line.to_owned().into(), partial: false });
    LogSource { lines: lines.collect(), more: None }
}
