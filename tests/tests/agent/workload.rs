//! A node with state of every kind, for the tests of damage and of backups.

use std::fs;

use husk_test_support::world::{World, shell, sleeper};
use serde_json::{Value, json};

pub(crate) const MAPS: &str = "/api/v1/namespaces/default/configmaps";
const SECRETS: &str = "/api/v1/namespaces/default/secrets";
const JOBS: &str = "/apis/batch/v1/namespaces/default/jobs";
/// The value of the Secret, in Base64.
const PASSWORD: &str = "aHVudGVyMg==";

/// Returns a pod that appends its name to the file `runs` in the claim, and ends.
fn run_once(name: &str, policy: &str) -> Value {
    let mut spec = shell(&format!("echo {name} >> /data/runs"));
    spec["restartPolicy"] = policy.into();
    spec["volumes"] = json!([{"name": "v", "persistentVolumeClaim": {"claimName": "data"}}]);
    spec["containers"][0]["volumeMounts"] = json!([{"name": "v", "mountPath": "/data"}]);
    spec
}

/// Creates a Secret, a claim, a finished pod, a finished Job, a bundle with a pod, and a pod that uses its image.
pub(crate) fn populate(world: &mut World) {
    let spec = json!({"terminationGracePeriodSeconds": 1, "containers": [{"name": "app", "image": "registry.invalid/sensor:1", "imagePullPolicy": "Never"}]});
    let manifest = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "bundled"}, "spec": spec});
    fs::write(world.path("pod.yaml"), manifest.to_string()).expect("written");
    fs::write(world.path("sensor.wat"), sleeper("sensor")).expect("written");
    let [pod, module, bundle, data] = ["pod.yaml", "sensor.wat", "edge.tar", "data"].map(|name| path(world, name));
    world.husk_stdout(&[
        "bundle",
        "build",
        "--name",
        "edge",
        "-o",
        &bundle,
        &pod,
        "--image",
        &format!("sensor={module}"),
    ]);
    world.husk_stdout(&["bundle", "import", &bundle, "--data-dir", &data]);
    world.create("sensor", &spec);

    world.send("POST", SECRETS, &json!({"metadata": {"name": "db"}, "data": {"password": PASSWORD}})).ok();
    let claim = json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "4Mi"}}});
    let claim = json!({"metadata": {"name": "data"}, "spec": claim});
    world.send("POST", "/api/v1/namespaces/default/persistentvolumeclaims", &claim).ok();

    world.create("once", &run_once("once", "Never"));
    world.pod_until("once", |pod| pod["status"]["phase"] == "Succeeded");
    let job = json!({"metadata": {"name": "job"}, "spec": {"template": {"spec": run_once("job", "OnFailure")}}});
    world.send("POST", JOBS, &job).ok();
    assert_objects(world);
    assert_running(world, "edge-7");
}

/// Asserts that the Secret is readable, and that the pod and the Job are finished.
pub(crate) fn assert_objects(world: &mut World) {
    assert_eq!(world.get(&format!("{SECRETS}/db")).expect("a response").ok()["data"]["password"], PASSWORD);
    assert_eq!(world.pod("once").expect("the pod")["status"]["phase"], "Succeeded");
    world.until("the Job is complete", |world| {
        world.get(&format!("{JOBS}/job"))?.ok()["status"]["completionTime"].is_string().then_some(())
    });
}

/// Waits until the pods run that need the imported image.
pub(crate) fn assert_running(world: &mut World, node: &str) {
    assert_eq!(world.wait_until_running("sensor")["spec"]["nodeName"], node);
    world.wait_until_running(&format!("bundled-{node}"));
}

/// Runs one more pod on the claim, and returns the names of all that have run.
pub(crate) fn runs(world: &mut World) -> String {
    world.create("last", &run_once("last", "Never"));
    world.pod_until("last", |pod| pod["status"]["phase"] == "Succeeded");
    fs::read_to_string(claim_dir(world).join("runs")).expect("a file").replace('\n', " ")
}

pub(crate) fn claim_dir(world: &World) -> std::path::PathBuf {
    let entries = fs::read_dir(world.data.join("volumes")).expect("a directory").flatten();
    entries.map(|entry| entry.path()).find(|path| path.is_dir()).expect("a volume")
}

pub(crate) fn path(world: &World, name: &str) -> String {
    world.path(name).display().to_string()
}
