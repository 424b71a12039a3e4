//! Describes Deployments and the other workloads, with the titles of `kubectl describe`.

use serde_json::Value;

use super::text::{NONE, Text, date, plain, title_case_bool};
use super::{any, pod};
use crate::client::connection::{Agent, ApiRequest};
use crate::client::failure::Failure;
use crate::client::output::{name_of, text};
use crate::client::pod_choice::pod_selector;
use crate::client::query::{Query, encoded};
use crate::client::resources::items;

/// The annotation that a Deployment shares with its newest ReplicaSet.
const REVISION: &str = "deployment.kubernetes.io/revision";

pub(super) async fn describe(out: &mut Text, agent: &Agent, object: &Value) -> Result<(), Failure> {
    let kind = text(&object["kind"]);
    let spec = &object["spec"];
    let status = &object["status"];

    head(out, object);
    match kind {
        "Deployment" => deployment(out, spec, status),
        "StatefulSet" => stateful_set(out, spec, status),
        "DaemonSet" => daemon_set(out, status),
        "Job" => job(out, spec, status),
        "CronJob" => cron_job(out, spec, status),
        _ => counts(out, "Replicas", " / ", &[(&status["replicas"], "current"), (&spec["replicas"], "desired")]),
    }
    if !["Deployment", "Job", "CronJob"].contains(&kind)
        && let Some(pods) = dependents(agent, object, "/api/v1", "pods").await?
    {
        pod_phases(out, &pods);
    }

    pod::template(out, spec.pointer("/jobTemplate/spec/template").unwrap_or(&spec["template"]));
    claim_templates(out, items(&spec["volumeClaimTemplates"]));
    conditions(out, items(&status["conditions"]));
    if kind == "Deployment"
        && let Some(sets) = dependents(agent, object, "/apis/apps/v1", "replicasets").await?
    {
        replica_sets(out, object, &sets);
    }
    Ok(())
}

/// Returns the objects of a resource that `owner` controls, or `None` if the user may not list them.
async fn dependents(agent: &Agent, owner: &Value, api: &str, plural: &str) -> Result<Option<Vec<Value>>, Failure> {
    let metadata = &owner["metadata"];
    let request = ApiRequest::get(format!("{api}/namespaces/{}/{plural}", encoded(text(&metadata["namespace"]))));
    let list = match agent.json(request.query(Query::default().with("labelSelector", pod_selector(owner)))).await {
        Err(Failure::Server(status)) if status.code == 403 => return Ok(None),
        result => result?,
    };

    let is_owned = |object: &&Value| controller(object).is_some_and(|reference| reference["uid"] == metadata["uid"]);
    Ok(Some(items(&list["items"]).iter().filter(is_owned).cloned().collect()))
}

fn controller(object: &Value) -> Option<&Value> {
    items(&object["metadata"]["ownerReferences"]).iter().find(|owner| owner["controller"] == true)
}

fn head(out: &mut Text, object: &Value) {
    any::head(out, object);
    out.pair(0, "CreationTimestamp", date(&object["metadata"]["creationTimestamp"]));

    let selector = pod_selector(object);
    if !selector.is_empty() {
        out.pair(0, "Selector", selector);
    }
    if let Some(owner) = controller(object) {
        out.pair(0, "Controlled By", format_args!("{}/{}", text(&owner["kind"]), text(&owner["name"])));
    }
}

fn deployment(out: &mut Text, spec: &Value, status: &Value) {
    let replicas = [
        (&spec["replicas"], "desired"),
        (&status["updatedReplicas"], "updated"),
        (&status["replicas"], "total"),
        (&status["availableReplicas"], "available"),
        (&status["unavailableReplicas"], "unavailable"),
    ];
    counts(out, "Replicas", " | ", &replicas);

    optional(out, "Paused", &spec["paused"]);
    optional(out, "StrategyType", &spec["strategy"]["type"]);
    out.pair(0, "MinReadySeconds", count(&spec["minReadySeconds"]));
    if let rolling @ Value::Object(_) = &spec["strategy"]["rollingUpdate"] {
        let unavailable = plain(&rolling["maxUnavailable"]);
        let surge = plain(&rolling["maxSurge"]);
        out.pair(0, "RollingUpdateStrategy", format_args!("{unavailable} max unavailable, {surge} max surge"));
    }
}

fn stateful_set(out: &mut Text, spec: &Value, status: &Value) {
    counts(out, "Replicas", " | ", &[(&spec["replicas"], "desired"), (&status["replicas"], "total")]);

    let strategy = &spec["updateStrategy"];
    optional(out, "Update Strategy", &strategy["type"]);
    optional(out, "  Partition", &strategy["rollingUpdate"]["partition"]);
    optional(out, "  MaxUnavailable", &strategy["rollingUpdate"]["maxUnavailable"]);
}

fn daemon_set(out: &mut Text, status: &Value) {
    for (title, field) in [
        ("Desired Number of Nodes Scheduled", "desiredNumberScheduled"),
        ("Current Number of Nodes Scheduled", "currentNumberScheduled"),
        ("Number of Nodes Scheduled with Up-to-date Pods", "updatedNumberScheduled"),
        ("Number of Nodes Scheduled with Available Pods", "numberAvailable"),
        ("Number of Nodes Misscheduled", "numberMisscheduled"),
    ] {
        out.line(0, format_args!("{title}: {}", count(&status[field])));
    }
}

fn job(out: &mut Text, spec: &Value, status: &Value) {
    job_settings(out, spec);
    optional(out, "Suspend", &spec["suspend"]);
    for (title, field) in [("Start Time", "startTime"), ("Completed At", "completionTime")] {
        if !status[field].is_null() {
            out.pair(0, title, date(&status[field]));
        }
    }

    let active = format!("Active ({} Ready)", count(&status["ready"]));
    let pods = [(&status["active"], &*active), (&status["succeeded"], "Succeeded"), (&status["failed"], "Failed")];
    counts(out, "Pods Statuses", " / ", &pods);
    optional(out, "Completed Indexes", &status["completedIndexes"]);
    optional(out, "Failed Indexes", &status["failedIndexes"]);
}

fn job_settings(out: &mut Text, spec: &Value) {
    optional(out, "Parallelism", &spec["parallelism"]);
    optional(out, "Completions", &spec["completions"]);
    optional(out, "Completion Mode", &spec["completionMode"]);
    optional(out, "Backoff Limit", &spec["backoffLimit"]);
    optional(out, "TTL Seconds After Finished", &spec["ttlSecondsAfterFinished"]);
    optional(out, "Active Deadline Seconds", &spec["activeDeadlineSeconds"]);
}

fn cron_job(out: &mut Text, spec: &Value, status: &Value) {
    optional(out, "Schedule", &spec["schedule"]);
    optional(out, "Time Zone", &spec["timeZone"]);
    optional(out, "Concurrency Policy", &spec["concurrencyPolicy"]);
    out.pair(0, "Suspend", title_case_bool(&spec["suspend"]));
    optional(out, "Successful Job History Limit", &spec["successfulJobsHistoryLimit"]);
    optional(out, "Failed Job History Limit", &spec["failedJobsHistoryLimit"]);
    optional(out, "Starting Deadline Seconds", &spec["startingDeadlineSeconds"]);
    job_settings(out, &spec["jobTemplate"]["spec"]);

    let active: Vec<String> = items(&status["active"]).iter().map(|job| plain(&job["name"])).collect();
    out.pair(0, "Last Schedule Time", date(&status["lastScheduleTime"]));
    out.list("Active Jobs", &active);
}

fn pod_phases(out: &mut Text, pods: &[Value]) {
    let titles = [("Running", "Running"), ("Pending", "Waiting"), ("Succeeded", "Succeeded"), ("Failed", "Failed")];
    let in_phase = |phase: &str| pods.iter().filter(|pod| pod["status"]["phase"] == phase).count();
    out.pair(0, "Pods Status", titles.map(|(phase, title)| format!("{} {title}", in_phase(phase))).join(" / "));
}

fn claim_templates(out: &mut Text, claims: &[Value]) {
    if !claims.is_empty() {
        out.line(0, "Volume Claims:");
    }
    for claim in claims {
        let spec = &claim["spec"];
        let modes: Vec<&str> = items(&spec["accessModes"]).iter().map(text).collect();

        out.pair(1, "Name", name_of(claim));
        out.pair(1, "StorageClass", spec["storageClassName"].as_str().unwrap_or(NONE));
        out.pair(1, "Capacity", plain(&spec["resources"]["requests"]["storage"]));
        out.pair(1, "Access Modes", format_args!("[{}]", modes.join(" ")));
    }
}

/// Writes the conditions with their messages, which explain a workload without pods.
fn conditions(out: &mut Text, conditions: &[Value]) {
    if !conditions.is_empty() {
        out.line(0, "Conditions:\n  Type\tStatus\tReason\tMessage\n  ----\t------\t------\t-------");
    }
    for condition in conditions {
        let cell = |field: &str| text(&condition[field]).replace(['\n', '\t'], " ");
        out.line(1, ["type", "status", "reason", "message"].map(cell).join("\t"));
    }
}

fn replica_sets(out: &mut Text, deployment: &Value, sets: &[Value]) {
    let revision = &deployment["metadata"]["annotations"][REVISION];
    let mut old = Vec::new();
    let mut new = Vec::new();
    for set in sets {
        let created = count(&set["status"]["replicas"]);
        let list = if set["metadata"]["annotations"][REVISION] == *revision { &mut new } else { &mut old };
        list.push(format!("{} ({created}/{} replicas created)", name_of(set), count(&set["spec"]["replicas"])));
    }

    out.list("OldReplicaSets", &old);
    out.list("NewReplicaSet", &new);
}

/// Writes a line such as `Replicas: 2 desired | 1 total`.
fn counts(out: &mut Text, title: &str, separator: &str, numbers: &[(&Value, &str)]) {
    let parts: Vec<String> = numbers.iter().map(|(number, label)| format!("{} {label}", count(number))).collect();
    out.pair(0, title, parts.join(separator));
}

/// Writes a field if it is set.
fn optional(out: &mut Text, title: &str, value: &Value) {
    if !value.is_null() {
        out.pair(0, title, plain(value));
    }
}

/// Returns a number that the API omits if it is zero.
fn count(value: &Value) -> i64 {
    value.as_i64().unwrap_or_default()
}
