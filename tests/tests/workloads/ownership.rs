//! Garbage collection by `ownerReferences`.

use serde_json::json;

use crate::workloads::cluster::{Cluster, all_ready, deployment, job, name, uids};

#[test]
fn foreground_deletion_removes_dependents_first() {
    let Some(mut cluster) = Cluster::start() else { return };
    cluster.apply(deployment("web", 2));
    cluster.list_until("pods", all_ready(2));
    cluster.kubectl("delete deployment web --cascade=foreground --timeout=180s");
    assert!(cluster.list("pods").is_empty() && cluster.list("replicasets").is_empty());
}

#[test]
fn orphans_are_adopted_and_collected() {
    let Some(mut cluster) = Cluster::start() else { return };
    cluster.apply(deployment("web", 2));
    let pods = cluster.list_until("pods", all_ready(2));
    cluster.kubectl("delete deployment web --cascade=orphan --timeout=180s");
    let set = cluster.list("replicasets").remove(0);
    assert!(set["metadata"]["ownerReferences"][0].is_null(), "{set}");
    cluster.apply(deployment("web", 2));
    cluster.roll_out("deployment/web");
    assert_eq!(uids(&cluster.list("pods")), uids(&pods));
    cluster.kubectl("delete deployment web");
    cluster.list_until("pods", <[_]>::is_empty);
    cluster.list_until("replicasets", <[_]>::is_empty);
}

#[test]
fn cyclic_owners_can_be_deleted() {
    let Some(mut cluster) = Cluster::start() else { return };
    for map in ["a", "b"] {
        cluster.kubectl(&format!("create configmap {map}"));
    }
    for (map, owner) in [("a", "b"), ("b", "a")] {
        let uid = &cluster.object(&format!("configmap/{owner}"))["metadata"]["uid"];
        let owner =
            json!({"apiVersion": "v1", "kind": "ConfigMap", "name": owner, "uid": uid, "blockOwnerDeletion": true});
        cluster.kubectl(&format!("patch configmap {map} -p {}", json!({"metadata": {"ownerReferences": [owner]}})));
    }
    cluster.kubectl("delete configmap a --cascade=foreground --timeout=180s");
    cluster.list_until("configmaps", |maps| !maps.iter().any(|map| name(map) == "b"));
}

#[test]
fn namespace_with_running_workloads_is_deleted() {
    let Some(cluster) = Cluster::start() else { return };
    cluster.kubectl("create namespace shop");
    for mut object in [deployment("web", 2), job("work", "sleep 100000", json!({}))] {
        object["metadata"]["namespace"] = "shop".into();
        cluster.apply(object);
    }
    cluster.roll_out("deployment/web -n shop");
    cluster.kubectl("delete namespace shop --timeout=180s");
    assert_eq!(cluster.kubectl("get pods,replicasets,deployments,jobs -A -o name"), "");
}
