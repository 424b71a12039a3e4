//! Jobs and CronJobs.

use serde_json::json;

use crate::workloads::cluster::{Cluster, job, name};

// spec: POD-11
#[test]
fn indexed_job_runs_each_index_once() {
    let Some(cluster) = Cluster::start() else { return };
    let spec = json!({"completions": 4, "parallelism": 2, "completionMode": "Indexed"});
    cluster.apply(job("work", "echo $JOB_COMPLETION_INDEX $(hostname)", spec));
    cluster.kubectl("wait job/work --for=condition=Complete --timeout=180s");
    assert_eq!(cluster.object("job/work")["status"]["completedIndexes"], "0-3");
    let logs = cluster.kubectl("logs -l job-name=work");
    let mut lines: Vec<&str> = logs.lines().collect();
    lines.sort_unstable();
    assert_eq!(lines, ["0 work-0", "1 work-1", "2 work-2", "3 work-3"]);
}

#[test]
fn failure_policy_fails_the_job() {
    let Some(mut cluster) = Cluster::start() else { return };
    let rule = json!({"action": "FailJob", "onExitCodes": {"operator": "In", "values": [42]}});
    cluster.apply(job("work", "exit 42", json!({"podFailurePolicy": {"rules": [rule]}})));
    assert_eq!(cluster.condition_until("jobs", "Failed", |_| true)["reason"], "PodFailurePolicy");
    assert_eq!(cluster.list("pods").len(), 1);
}

#[test]
fn deadline_terminates_the_pods() {
    let Some(mut cluster) = Cluster::start() else { return };
    cluster.apply(job("work", "sleep 100000", json!({"activeDeadlineSeconds": 2})));
    assert_eq!(cluster.condition_until("jobs", "Failed", |_| true)["reason"], "DeadlineExceeded");
    cluster.list_until("pods", <[_]>::is_empty);
}

#[test]
fn resumed_job_is_removed_after_its_ttl() {
    let Some(mut cluster) = Cluster::start() else { return };
    cluster.apply(job("work", "true", json!({"suspend": true, "ttlSecondsAfterFinished": 1})));
    cluster.condition_until("jobs", "Suspended", |found| found["status"] == "True");
    assert!(cluster.list("pods").is_empty());
    cluster.kubectl(r#"patch job work -p {"spec":{"suspend":false}}"#);
    cluster.event("work", "Completed", "Job completed");
    cluster.list_until("jobs", <[_]>::is_empty);
    cluster.list_until("pods", <[_]>::is_empty);
}

#[test]
fn job_replaces_its_pod_after_graceful_shutdown() {
    let Some(mut cluster) = Cluster::configured("shutdownGracePeriod: 30s\n") else { return };
    let mut job = job("work", "sleep 100000", json!({}));
    job["spec"]["template"]["spec"]["restartPolicy"] = "OnFailure".into();
    job["spec"]["template"]["spec"]["terminationGracePeriodSeconds"] = 1.into();
    cluster.apply(job);
    let old = cluster.list_until("pods", |pods| pods.iter().any(husk_test_support::world::is_ready)).remove(0);
    cluster.terminate();
    cluster.start();
    cluster.list_until("jobs", |jobs| jobs[0]["status"]["failed"] == 1 && jobs[0]["status"]["ready"] == 1);
    let kept = cluster.object(&format!("pod/{}", name(&old)));
    assert_eq!((&kept["metadata"]["uid"], &kept["status"]["phase"]), (&old["metadata"]["uid"], &json!("Failed")));
    cluster.kubectl("delete job work");
    cluster.list_until("pods", <[_]>::is_empty);
}

#[test]
fn cron_job_creates_jobs() {
    let Some(mut cluster) = Cluster::start() else { return };
    let template = json!({"spec": job("", "echo tick", json!({}))["spec"]});
    let spec = json!({"schedule": "* * * * *", "timeZone": "Europe/Berlin", "jobTemplate": template});
    cluster.apply(json!({"apiVersion": "batch/v1", "kind": "CronJob", "metadata": {"name": "tick"}, "spec": spec}));
    cluster.list_until("cronjobs", |found| found[0]["status"]["lastSuccessfulTime"].is_string());
    assert_eq!(cluster.kubectl(&format!("logs job/{}", name(&cluster.list("jobs")[0]))), "tick\n");
    cluster.kubectl("create job manual --from=cronjob/tick");
    cluster.kubectl("wait job/manual --for=condition=Complete --timeout=180s");
}
