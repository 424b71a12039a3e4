//! Client subcommands with a workload as their argument.

use husk_test_support::wait::until;

use crate::cli::agent::TestAgent;

fn start() -> TestAgent {
    let agent = TestAgent::start();
    agent.apply(include_str!("workloads.yaml"));
    agent.husk(&["wait", "--for=condition=Available", "deployment/app", "--timeout=180s"]).ok();
    agent
}

#[test]
fn workload_stands_for_one_of_its_pods() {
    let agent = start();
    until("the log", || (agent.husk(&["logs", "deployment/app"]).ok() == "serving\n").then_some(()));
    assert_eq!(agent.husk(&["logs", "svc/app"]).ok(), "serving\n");
    assert_eq!(agent.husk(&["exec", "deploy/app", "--", "echo", "inside"]).ok(), "inside\n");
    assert!(agent.husk(&["timeline", "deployments.apps/app"]).ok().contains("Started"));

    for (target, message) in [
        ("job/idle", "has no pods"),
        ("rc/idle", "has no pods"),
        ("cronjob/idle", "has no pod selector"),
        ("svc/kubernetes", "has no pod selector"),
        ("deployment/missing", "not found"),
    ] {
        let error = agent.husk(&["logs", target]).failed();
        assert!(error.contains(message), "{target}: {error}");
    }
}

#[test]
fn workloads_are_summarised() {
    let agent = start();
    for (kind, expected) in [
        ("deployment", "Replicas: 1 desired | 1 updated | 1 total | 1 available | 0 unavailable"),
        ("deployment", "Selector: app=app,tier in (front,back),!canary"),
        ("deployment", "OldReplicaSets: <none> NewReplicaSet: app-"),
        ("deployment", "Available True MinimumReplicasAvailable"),
        ("replicaset", "Controlled By: Deployment/app Replicas: 1 current / 1 desired Pods Status: 1 Running"),
        ("statefulset", "Capacity: 1Mi"),
        ("daemonset", "Desired Number of Nodes Scheduled: 0"),
        ("rc", "Replicas: 0 current / 0 desired"),
        ("job", "Pods Statuses: 0 Active (0 Ready) / 0 Succeeded / 0 Failed"),
        ("cronjob", "Schedule: 0 3 * * *"),
    ] {
        let described = agent.husk(&["describe", kind]).ok();
        let words = Vec::from_iter(described.split_whitespace()).join(" ");
        assert!(words.contains(expected) && words.contains("Containers: app: Image: busybox"), "{described}");
    }
}
