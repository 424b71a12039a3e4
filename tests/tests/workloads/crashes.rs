//! Workloads across `kill -9`, and their writes while they are idle.

use serde_json::json;

use crate::workloads::cluster::{Cluster, all_ready, deployment, job, uids};

#[test]
fn restart_creates_no_pods() {
    let Some(mut cluster) = Cluster::start() else { return };
    cluster.apply(deployment("web", 3));
    cluster.roll_out("deployment/web");
    let pods = cluster.list_until("pods", all_ready(3));
    cluster.kill();
    cluster.start();
    cluster.roll_out("deployment/web");
    assert_eq!(uids(&cluster.list_until("pods", all_ready(3))), uids(&pods));
}

#[test]
fn job_counts_each_pod_once_across_crashes() {
    let Some(mut cluster) = Cluster::start() else { return };
    // A pod that a crash interrupts fails. With its own back-off limit, it does not delay the other indexes.
    let spec = json!({"completions": 12, "parallelism": 2, "completionMode": "Indexed", "backoffLimitPerIndex": 0});
    cluster.apply(job("work", "true", spec));
    for created in [2, 5, 8, 11] {
        cluster.list_until("pods", |pods| pods.len() >= created);
        cluster.kill();
        cluster.start();
    }
    let finished = |condition: &serde_json::Value| condition["type"] == "Complete" || condition["type"] == "Failed";
    let jobs = cluster.list_until("jobs", |jobs| {
        jobs[0]["status"]["conditions"].as_array().is_some_and(|conditions| conditions.iter().any(finished))
    });
    let pods = cluster.list("pods");
    assert_eq!(pods.len(), 12);
    for (counter, phase) in [("succeeded", "Succeeded"), ("failed", "Failed")] {
        let expected = pods.iter().filter(|pod| pod["status"]["phase"] == phase).count() as u64;
        assert_eq!(jobs[0]["status"][counter].as_u64().unwrap_or(0), expected, "{}", jobs[0]["status"]);
    }
}
