//! Deployments and ReplicationControllers.

use husk_test_support::wait::with_growing_timer;
use husk_test_support::world::is_ready;
use serde_json::json;

use crate::workloads::cluster::{Cluster, all_ready, deployment, name, uids};

// spec: POD-11
#[test]
fn changed_template_replaces_pods_and_can_be_undone() {
    let Some(mut cluster) = Cluster::start() else { return };
    cluster.apply(deployment("web", 3));
    cluster.roll_out("deployment/web");
    let first = cluster.list_until("pods", all_ready(3));
    assert!(cluster.kubectl("get deployments").contains("3/3"));

    cluster.kubectl("set env deployment/web VERSION=2");
    cluster.roll_out("deployment/web");
    let second = cluster.list_until("pods", all_ready(3));
    assert!(second.iter().all(|pod| pod["spec"]["containers"][0]["env"][0]["value"] == "2"), "{second:?}");
    let history = cluster.kubectl("rollout history deployment/web");
    assert!(history.contains("\n1 ") && history.contains("\n2 "), "{history}");

    cluster.kubectl("rollout undo deployment/web");
    cluster.roll_out("deployment/web");
    let third = cluster.list_until("pods", all_ready(3));
    assert_eq!(third[0]["metadata"]["labels"], first[0]["metadata"]["labels"]);
    assert_eq!(cluster.list("replicasets").len(), 2);

    cluster.kubectl("rollout restart deployment/web");
    cluster.roll_out("deployment/web");
    assert_ne!(uids(&cluster.list_until("pods", all_ready(3))), uids(&third));
}

#[test]
fn paused_deployment_scales_but_does_not_roll_out() {
    let Some(mut cluster) = Cluster::start() else { return };
    cluster.kubectl("create deployment web --image=nginx");
    cluster.roll_out("deployment/web");
    cluster.kubectl("rollout pause deployment/web");
    cluster.kubectl("set env deployment/web VERSION=2");
    cluster.kubectl("scale deployment/web --replicas=2");
    cluster.list_until("pods", all_ready(2));
    assert_eq!(cluster.list("replicasets").len(), 1);
    cluster.kubectl("rollout resume deployment/web");
    cluster.roll_out("deployment/web");
    assert_eq!(cluster.list("replicasets").len(), 2);
}

#[test]
fn missing_image_leaves_old_pods_running() {
    let Some(mut cluster) = Cluster::start() else { return };
    let mut web = deployment("web", 2);
    cluster.apply(&web);
    let old = cluster.list_until("pods", all_ready(2));
    web["spec"]["template"]["spec"]["containers"][0]["image"] = "no-such:1".into();
    web["spec"]["progressDeadlineSeconds"] = 2.into();
    cluster.apply(&web);
    cluster.condition_until("deployments", "Progressing", |found| found["reason"] == "ProgressDeadlineExceeded");
    assert!(cluster.run("rollout status deployment/web").failed().contains("exceeded its progress deadline"));
    let ready: Vec<_> = cluster.list("pods").into_iter().filter(is_ready).collect();
    assert_eq!(uids(&ready), uids(&old));
}

#[test]
fn host_port_deadlock_names_cause_and_remedy() {
    let Some(mut cluster) = Cluster::start() else { return };
    let mut web = deployment("web", 1);
    web["spec"]["template"]["spec"]["containers"][0]["ports"] = json!([{"containerPort": 80, "hostPort": 8080}]);
    cluster.apply(&web);
    cluster.roll_out("deployment/web");
    cluster.kubectl("set env deployment/web VERSION=2");
    cluster.list_until("deployments", |found| {
        let conditions = found[0]["status"]["conditions"].to_string();
        conditions.contains("free ports") && conditions.contains("Recreate")
    });
    cluster.kubectl(r#"patch deployment web -p {"spec":{"strategy":{"type":"Recreate","rollingUpdate":null}}}"#);
    cluster.roll_out("deployment/web");
}

#[test]
fn evicted_pod_is_replaced_within_its_budget() {
    let Some(mut cluster) = Cluster::start() else { return };
    cluster.apply(deployment("web", 2));
    cluster.kubectl("create pdb web --selector=app=web --max-unavailable=1");
    let old = cluster.list_until("pods", all_ready(2));
    cluster.kubectl("wait pdb/web --for=jsonpath={.status.disruptionsAllowed}=1 --timeout=180s");
    // The replacement of the first pod cannot start on the cordoned node, so the second pod must stay.
    with_growing_timer("an eviction is refused", |seconds| {
        let drain = cluster.run(&format!("drain edge-7 --timeout={seconds}s"));
        drain.failed().contains("would violate the pod's disruption budget").then_some(())
    });
    let pods = cluster.list_until("pods", |pods| pods.len() == 2 && uids(pods) != uids(&old));
    assert_eq!(pods.iter().filter(|pod| is_ready(pod)).count(), 1, "{pods:?}");
    cluster.kubectl("uncordon edge-7");
    cluster.list_until("pods", all_ready(2));
}

#[test]
fn replication_controller_replaces_a_deleted_pod() {
    let Some(mut cluster) = Cluster::start() else { return };
    let mut web = deployment("web", 2);
    (web["apiVersion"], web["kind"], web["spec"]["selector"]) =
        ("v1".into(), "ReplicationController".into(), json!({"app": "web"}));
    cluster.apply(&web);
    let old = cluster.list_until("pods", all_ready(2));
    cluster.kubectl(&format!("delete pod {}", name(&old[0])));
    assert_ne!(uids(&cluster.list_until("pods", all_ready(2))), uids(&old));
    cluster.kubectl("scale rc/web --replicas=0");
    cluster.list_until("pods", <[_]>::is_empty);
}

#[test]
fn rejected_template_is_reported() {
    let Some(mut cluster) = Cluster::start() else { return };
    cluster.kubectl("label namespace default pod-security.kubernetes.io/enforce=restricted");
    cluster.apply(deployment("web", 1));
    let failure = cluster.condition_until("deployments", "ReplicaFailure", |found| found["status"] == "True");
    assert!(failure["message"].to_string().contains("violates PodSecurity"), "{failure}");
    cluster.kubectl("label namespace default pod-security.kubernetes.io/enforce-");
    cluster.roll_out("deployment/web");
}
