//! PersistentVolumeClaims, PersistentVolumes and StorageClasses: defaults, validation and admission.

use husk_kubectl::Kubectl;
use husk_prerequisites::kubectl;
use serde_json::{Value, json};

use crate::it::client::{Client, MERGE};
use crate::it::server::Server;

const CLAIMS: &str = "/api/v1/namespaces/default/persistentvolumeclaims";
const DATA: &str = "/api/v1/namespaces/default/persistentvolumeclaims/data";
const VOLUMES: &str = "/api/v1/persistentvolumes";
const CLASSES: &str = "/apis/storage.k8s.io/v1/storageclasses";

fn claim(name: &str) -> Value {
    let spec = json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1024Mi"}}});
    json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": name}, "spec": spec})
}

fn volume() -> Value {
    let spec = json!({"accessModes": ["ReadWriteMany"], "capacity": {"storage": "2Gi"}, "hostPath": {"path": "/srv"}});
    json!({"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": "disk"}, "spec": spec})
}

fn default_class() -> Value {
    let metadata = json!({"name": "fast", "annotations": {"storageclass.kubernetes.io/is-default-class": "true"}});
    json!({"apiVersion": "storage.k8s.io/v1", "kind": "StorageClass", "metadata": metadata, "provisioner": "a.b/c"})
}

fn with(mut object: Value, field: &str, value: Value) -> Value {
    object["spec"][field] = value;
    object
}

async fn assert_rejected(client: &Client, path: &str, patch: Value, code: u16, text: &str) {
    let (actual, _, message) = client.patch(path, MERGE, &patch).await.error();
    assert!(actual == code && message.contains(text), "{patch}: {actual} {message}");
}

#[tokio::test]
async fn claim_gets_default_class_and_finalizer() {
    let server = Server::start().await;
    let client = server.client();
    assert!(client.post(CLAIMS, &claim("early")).await.ok()["spec"]["storageClassName"].is_null());
    client.post(CLASSES, &default_class()).await.ok();
    let created = client.post(CLAIMS, &claim("data")).await.ok();
    let spec = json!({
        "accessModes": ["ReadWriteOnce"],
        "resources": {"requests": {"storage": "1Gi"}},
        "storageClassName": "fast",
        "volumeMode": "Filesystem",
    });
    assert_eq!((&created["spec"], &created["status"]), (&spec, &json!({"phase": "Pending"})));
    let classless = with(claim("classless"), "storageClassName", json!(""));
    assert_eq!(client.post(CLAIMS, &classless).await.ok()["spec"]["storageClassName"], "");
    client.delete(DATA).await.ok();
    assert_eq!(client.get(DATA).await.ok()["metadata"]["finalizers"], json!(["kubernetes.io/pvc-protection"]));
    server.shut_down().await;
}

#[tokio::test]
async fn only_bound_claim_of_expandable_class_grows() {
    let server = Server::start().await;
    let client = server.client();
    client.post(CLASSES, &default_class()).await.ok();
    client.post(CLAIMS, &claim("data")).await.ok();
    let size = |size: &str| json!({"spec": {"resources": {"requests": {"storage": size}}}});
    assert_rejected(&client, DATA, size("2Gi"), 403, "Only bound persistent volume claims").await;
    assert_rejected(&client, DATA, size("1Mi"), 422, "spec: Forbidden: spec is immutable").await;
    client.patch(DATA, MERGE, &json!({"spec": {"volumeName": "disk"}})).await.ok();
    let status = json!({"status": {"phase": "Bound", "capacity": {"storage": "1Gi"}}});
    client.patch(&format!("{DATA}/status"), MERGE, &status).await.ok();
    assert_rejected(&client, DATA, size("2Gi"), 403, "must support resize").await;
    client.patch(&format!("{CLASSES}/fast"), MERGE, &json!({"allowVolumeExpansion": true})).await.ok();
    client.patch(DATA, MERGE, &size("9Gi")).await.ok();
    // A failed expansion can be reduced, but not to the current capacity.
    client.patch(DATA, MERGE, &size("2Gi")).await.ok();
    assert_rejected(&client, DATA, size("1Gi"), 422, "can not be less than status.capacity").await;
    assert_rejected(&client, DATA, json!({"spec": {"volumeName": "other"}}), 422, "spec is immutable").await;
    server.shut_down().await;
}

#[tokio::test]
async fn invalid_objects_name_the_field() {
    let server = Server::start().await;
    let client = server.client();
    let local = with(with(volume(), "hostPath", Value::Null), "local", json!({"path": "/srv"}));
    for (path, object, text) in [
        (CLAIMS, with(claim("a"), "accessModes", json!([])), "spec.accessModes: Required value"),
        (CLAIMS, with(claim("a"), "resources", json!({})), "spec.resources[storage]: Required value"),
        (VOLUMES, with(volume(), "hostPath", Value::Null), "spec: Required value: must specify a volume type"),
        (VOLUMES, with(volume(), "hostPath", json!({"path": "/a/../b"})), "spec.hostPath.path: Invalid value"),
        (VOLUMES, with(volume(), "nfs", json!({"path": "/"})), "spec.nfs: Forbidden: may not specify more than 1"),
        (VOLUMES, with(volume(), "capacity", json!({"storage": "0"})), "spec.capacity[storage]: Invalid value"),
        (VOLUMES, local, "spec.nodeAffinity: Required value: Local volume requires node affinity"),
    ] {
        let (code, _, message) = client.post(path, &object).await.error();
        assert!(code == 422 && message.contains(text), "{text}: {message}");
    }
    client.post(VOLUMES, &volume()).await.ok();
    let moved = json!({"spec": {"hostPath": {"path": "/mnt"}}});
    assert_rejected(&client, &format!("{VOLUMES}/disk"), moved, 422, "is immutable after creation").await;
    client.post(CLASSES, &default_class()).await.ok();
    assert_rejected(&client, &format!("{CLASSES}/fast"), json!({"provisioner": "d"}), 422, "provisioner").await;
    server.shut_down().await;
}

#[tokio::test]
async fn unsupported_source_is_stored_with_a_warning() {
    let server = Server::start().await;
    let source = json!({"server": "nas", "path": "/"});
    let nfs = with(with(volume(), "hostPath", Value::Null), "nfs", source.clone());
    let reply = server.client().post(VOLUMES, &with(nfs, "bogus", json!(1))).await;
    assert_eq!(reply.ok()["spec"]["nfs"], source);
    let warnings = reply.warnings();
    assert!(warnings.len() == 2 && warnings[0].contains("spec.bogus"), "{warnings:?}");
    assert!(warnings[1].contains("spec.nfs: a Husk node cannot mount"), "{warnings:?}");
    server.shut_down().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn kubectl_applies_lists_and_describes() {
    let server = Server::start().await;
    let kubectl = Kubectl::new(kubectl::all().last().expect("a kubectl"), server.address);
    let manifest = [default_class(), volume(), claim("data")].map(|object| object.to_string()).join("\n");
    kubectl.with_input(&["apply", "-f", "-"], &manifest).await.ok();
    let again = kubectl.with_input(&["apply", "-f", "-"], &manifest).await.ok();
    assert!(again.contains("persistentvolume/disk unchanged"), "{again}");
    let table = kubectl.run(&["get", "sc,pv,pvc"]).await.ok().split_whitespace().collect::<Vec<_>>().join(" ");
    for row in ["fast (default) a.b/c Delete Immediate false", "disk 2Gi RWX Retain Pending", "data Pending fast"] {
        assert!(table.contains(row), "{row} in {table}");
    }
    let description = kubectl.run(&["describe", "sc,pv,pvc"]).await.ok();
    assert!(description.contains("kubernetes.io/pv-protection"), "{description}");
    server.shut_down().await;
}
