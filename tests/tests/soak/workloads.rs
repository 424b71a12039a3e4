//! The objects that a node runs during the soak.

use std::fs;

use anyhow::Result;
use husk_test_support::world::shell;
use serde_json::{Value, json};

use crate::soak::api::{Api, Server};
use crate::soak::bridge;
use crate::soak::node::Node;

/// The name of the Secret, and of the Deployment that prints it.
pub(crate) const UPLINK: &str = "uplink";
pub(crate) const PASSWORD: &str = "correct horse";
/// The Deployment that prints a file in a claim. The Job has written that file.
pub(crate) const ARCHIVE: &str = "archive";
pub(crate) const READING: &str = "42 kWh";
/// The Deployment of `mqtt-bridge`, and its claim.
pub(crate) const BRIDGE: &str = "bridge";
/// The static pod that writes to the serial adapter.
pub(crate) const METER: &str = "meter";
pub(crate) const JOB: &str = "job";
/// A pod with `restartPolicy: Never`.
pub(crate) const ONCE: &str = "once";
/// A CronJob that runs every minute.
pub(crate) const CRON: &str = "cron";

/// Creates those objects that do not exist yet. Claims and a CronJob are only for standalone nodes.
pub(crate) fn apply(node: &Node) -> Result<()> {
    let api = &node.owner;
    let namespace = json!({"metadata": {"name": api.node}});
    node.local.ensure("/api/v1/namespaces", &namespace)?;
    api.ensure("/api/v1/namespaces", &namespace)?;

    api.ensure("secrets", &secret())?;
    let mut uplink = shell("cat /secret/password; echo; sleep 1000000");
    mount(&mut uplink, "secret", json!({"secret": {"secretName": UPLINK}}));
    mount(&mut uplink, "spool", json!({"emptyDir": {}}));
    api.ensure("deployments", &deployment(api, UPLINK, "0", uplink))?;

    let mut once = template(api, ONCE, "0", counted(node, ONCE, "true"));
    once["metadata"]["name"] = ONCE.into();
    api.ensure("pods", &once)?;

    let mut job = counted(node, JOB, &format!("echo {READING} > /claim/reading"));
    if node.cluster.is_some() {
        mount(&mut job, "claim", json!({"emptyDir": {}}));
    } else {
        mount(&mut job, "claim", claim_volume(ARCHIVE));
        apply_standalone(node)?;
    }
    api.ensure("jobs", &json!({"metadata": {"name": JOB}, "spec": {"template": template(api, JOB, "0", job)}}))?;

    let image = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/soak/meter.wat");
    let meter = json!({
        "apiVersion": "v1", "kind": "Pod",
        "metadata": {"name": METER, "namespace": api.node, "labels": {"app": METER, "version": "0"}},
        "spec": {"containers": [{"name": "app", "image": image, "resources": {"limits": {"serial.husk.dev/bus": 1}}}]},
    });
    Ok(fs::write(node.world.path("manifests/meter.yaml"), meter.to_string())?)
}

fn apply_standalone(node: &Node) -> Result<()> {
    let api = &node.local;
    let claim = json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "4Mi"}}});
    for name in [ARCHIVE, BRIDGE] {
        api.ensure("persistentvolumeclaims", &json!({"metadata": {"name": name}, "spec": claim}))?;
    }
    api.ensure("deployments", &deployment(api, BRIDGE, "0", bridge::spec(claim_volume(BRIDGE))))?;

    let mut archive = shell("until grep . /claim/reading; do sleep 10; done; sleep 1000000");
    mount(&mut archive, "claim", claim_volume(ARCHIVE));
    api.ensure("deployments", &deployment(api, ARCHIVE, "0", archive))?;

    let job = json!({"spec": {"template": template(api, CRON, "0", counted(node, CRON, "true"))}});
    let spec = json!({"schedule": "* * * * *", "concurrencyPolicy": "Forbid", "jobTemplate": job});
    api.ensure("cronjobs", &json!({"metadata": {"name": CRON}, "spec": spec}))
}

pub(crate) fn secret() -> Value {
    json!({"metadata": {"name": UPLINK}, "stringData": {"password": PASSWORD}})
}

/// Returns a Deployment of one pod. Both have the labels `app` and `version`.
pub(crate) fn deployment(api: &Api, app: &str, version: &str, spec: Value) -> Value {
    json!({
        "metadata": {"name": app, "labels": {"app": app, "version": version}},
        "spec": {"selector": {"matchLabels": {"app": app}}, "template": template(api, app, version, spec)},
    })
}

/// Returns how often [`JOB`], [`ONCE`] or [`CRON`] has run. The count is kept outside the node's disk.
pub(crate) fn runs(node: &Node, app: &str) -> usize {
    fs::read_to_string(node.world.path("runs").join(app)).unwrap_or_default().lines().count()
}

fn counted(node: &Node, app: &str, script: &str) -> Value {
    let mut spec = shell(&format!("echo >> /runs/{app}; {script}"));
    spec["restartPolicy"] = "Never".into();
    mount(&mut spec, "runs", json!({"hostPath": {"path": node.world.path("runs"), "type": "DirectoryOrCreate"}}));
    spec
}

fn template(api: &Api, app: &str, version: &str, mut spec: Value) -> Value {
    if let Server::Cluster(_) = api.server {
        spec["runtimeClassName"] = "husk-offline".into();
        spec["nodeSelector"] = json!({"kubernetes.io/hostname": api.node});
    }
    json!({"metadata": {"labels": {"app": app, "version": version}}, "spec": spec})
}

fn claim_volume(name: &str) -> Value {
    json!({"persistentVolumeClaim": {"claimName": name}})
}

/// Mounts a volume at `/NAME`.
pub(crate) fn mount(spec: &mut Value, name: &str, mut volume: Value) {
    let push = |list: &mut Value, item| *list = list.as_array().into_iter().flatten().cloned().chain([item]).collect();

    volume["name"] = name.into();
    push(&mut spec["volumes"], volume);
    push(&mut spec["containers"][0]["volumeMounts"], json!({"name": name, "mountPath": format!("/{name}")}));
}
