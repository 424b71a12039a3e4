//! DaemonSets and StatefulSets.

use serde_json::{Value, json};

use crate::workloads::cluster::{Cluster, all_ready, name, uids, workload};

// spec: POD-11
#[test]
fn daemon_set_follows_node_labels_and_rolls_back() {
    let Some(mut cluster) = Cluster::start() else { return };
    let mut set = workload("DaemonSet", "log", "sleep 100000");
    set["spec"]["template"]["spec"]["nodeSelector"] = json!({"role": "gateway"});
    cluster.apply(&set);
    cluster.list_until("daemonsets", |found| found[0]["status"]["observedGeneration"] == 1);
    assert!(cluster.list("pods").is_empty());
    // A cordon does not apply to the pods of a DaemonSet.
    cluster.kubectl("cordon edge-7");
    cluster.kubectl("label node edge-7 role=gateway");
    cluster.list_until("pods", all_ready(1));
    cluster.kubectl("set env daemonset/log VERSION=2");
    cluster.roll_out("daemonset/log");
    assert_eq!(version(&cluster.list_until("pods", all_ready(1))[0]), "2");
    cluster.kubectl("rollout undo daemonset/log");
    cluster.roll_out("daemonset/log");
    assert!(version(&cluster.list_until("pods", all_ready(1))[0]).is_null());
    cluster.kubectl("label node edge-7 role-");
    cluster.list_until("pods", <[_]>::is_empty);
}

// spec: POD-11
#[test]
fn stateful_set_keeps_claims_and_partition() {
    let Some(mut cluster) = Cluster::start() else { return };
    let mut set = workload("StatefulSet", "db", "hostname >> /data/starts; cat /data/starts; sleep 100000");
    let claim = json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Mi"}}});
    let spec = &mut set["spec"];
    spec["replicas"] = 2.into();
    spec["updateStrategy"] = json!({"rollingUpdate": {"partition": 1}});
    spec["volumeClaimTemplates"] = json!([{"metadata": {"name": "data"}, "spec": claim}]);
    spec["template"]["spec"]["containers"][0]["volumeMounts"] = json!([{"name": "data", "mountPath": "/data"}]);
    cluster.apply(&set);
    let old = cluster.list_until("pods", all_ready(2));
    assert_eq!(old.iter().map(name).collect::<Vec<_>>(), ["db-0", "db-1"]);
    wait_for_log(&mut cluster, "db-1", "db-1\n");

    cluster.kubectl("set env statefulset/db VERSION=2");
    cluster.roll_out("statefulset/db");
    wait_for_log(&mut cluster, "db-1", "db-1\ndb-1\n");
    assert_eq!(uids(&cluster.list("pods")[..1]), uids(&old[..1]));

    // The pod below the partition returns in its old revision, also after a power cut.
    cluster.kill();
    cluster.start();
    cluster.kubectl("delete pod db-0");
    assert!(version(&cluster.list_until("pods", all_ready(2))[0]).is_null());

    cluster.kubectl("delete statefulset db");
    cluster.list_until("pods", <[_]>::is_empty);
    assert_eq!(cluster.list("persistentvolumeclaims").iter().map(name).collect::<Vec<_>>(), ["data-db-0", "data-db-1"]);
}

fn version(pod: &Value) -> &Value {
    &pod["spec"]["containers"][0]["env"][0]["value"]
}

fn wait_for_log(cluster: &mut Cluster, pod: &str, text: &str) {
    cluster.until(text, |world| world.container_log(pod, "app").filter(|log| log == text));
}
