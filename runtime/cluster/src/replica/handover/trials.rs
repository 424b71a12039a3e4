//! Reads the records of trials, which the agent writes.

use husk_api::internal::trial::{self, CONDITION, RECORDS, REVERTED};
use husk_api::internal::view;
use husk_apiserver::{Key, Scope, StorageError};
use serde_json::{Value, json};

use crate::Error;
use crate::context::{Context, store_error};
use crate::json::items;
use crate::report::status::Refusal;

pub(in crate::replica) fn scope() -> Scope {
    Scope { resource: RECORDS.into(), namespace: None }
}

/// Returns the record of a replica's workload, or null.
pub(super) async fn record(context: &Context, replica: &Value) -> Result<Value, Error> {
    let pod = view::Pod::new(replica);
    let Some(name) = trial::record_name(pod.meta(), pod.spec()) else { return Ok(Value::Null) };

    let key = Key::new(RECORDS, pod.meta().namespace(), &name);
    Ok(context.objects().read(&key).await.map_err(store_error)?.map(|it| it.to_value()).unwrap_or_default())
}

/// Returns the last good replicas, whose claims and tokens must stay on the node.
pub(in crate::replica) async fn fallbacks(context: &Context) -> Result<Vec<Value>, StorageError> {
    let records = context.objects().read_all(&scope()).await?;
    Ok(records.iter().map(|it| it.field("good").get("pod").to_value()).filter(husk_api::replica::is_replica).collect())
}

/// Returns whether the failure of a replica would bring another version back.
pub(super) fn is_on_trial(record: &Value, replica: &Value) -> bool {
    let meta = view::meta(replica);
    trial::policy(meta).is_some() && trial::has_fallback(record) && record["good"]["version"] != trial::version(meta)
}

/// Returns the status of a pod that has failed its trial. It stays pending, because its controller would replace a
/// failed pod at once.
pub(super) fn reverted_status(record: &Value, remote: &Value) -> Value {
    let cause = trial::cause(record);
    let message = format!("{cause}; the node has returned to the last good version");
    let mut status = Refusal::pending(REVERTED, message).status(&remote["status"]);

    let own = json!({"type": CONDITION, "status": "False", "reason": REVERTED, "message": cause});
    let others = items(&status["conditions"]).iter().filter(|other| other["type"] != CONDITION);
    let conditions: Value = others.chain([&own]).cloned().collect();
    status["conditions"] = conditions;
    status
}
