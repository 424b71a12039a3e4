//! Reads the records of trials, which the agent writes.

use husk_api::trial::{COMPARING, RECORDS, REVERTED, Record, Report};
use husk_api::{trial, view};
use husk_apiserver::{Key, Object, Scope, StorageError};
use serde_json::Value;

use crate::Error;
use crate::context::{Context, store_error};
use crate::report::status::Refusal;

pub(in crate::replica) fn scope() -> Scope {
    Scope { resource: RECORDS.into(), namespace: None }
}

/// Returns the record of a replica's workload, which is empty if there is none.
pub(super) async fn record(context: &Context, replica: &Value) -> Result<Record, Error> {
    let pod = view::Pod::new(replica);
    let Some(name) = trial::record_name(pod.meta(), pod.spec()) else { return Ok(Record::default()) };

    let key = Key::new(RECORDS, pod.meta().namespace(), &name);
    Ok(context.objects().read(&key).await.map_err(store_error)?.as_ref().map(decode).unwrap_or_default())
}

/// Returns the good replicas, whose claims and tokens must stay on the node.
pub(in crate::replica) async fn fallbacks(context: &Context) -> Result<Vec<Value>, StorageError> {
    let records = context.objects().read_all(&scope()).await?;
    let versions = records.iter().flat_map(|stored| decode(stored).good);
    Ok(versions.map(|good| good.pod).filter(husk_api::replica::is_replica).collect())
}

/// The agent reports a record that cannot be read.
fn decode(stored: &Object) -> Record {
    Record::decode(stored.to_value()).unwrap_or_default()
}

/// Returns whether the failure of a replica would bring another version back.
pub(super) fn is_on_trial(record: &Record, replica: &Value) -> bool {
    let meta = view::meta(replica);
    trial::policy(meta).is_some() && record.fallback().is_some_and(|good| good.version != trial::version(meta))
}

/// Returns the status of a pod in whose place an earlier version runs. It stays pending, because its controller would
/// replace a failed pod at once.
pub(super) fn displaced_status(record: &Record, remote: &Value) -> Value {
    let report = record.report().unwrap_or(Report::OnTrial);
    let refusal = match &report {
        Report::Reverted(cause) => {
            Refusal::pending(REVERTED, format!("{cause}; the node has returned to the last good version"))
        }
        _ => Refusal::pending(COMPARING, report.message()),
    };

    let mut status = refusal.status(&remote["status"]);
    Report::apply(Some(&report), &mut status);
    status
}
