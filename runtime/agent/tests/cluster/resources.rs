//! Peripherals and claims of the cluster's pods.

use std::fs;
use std::path::PathBuf;

use husk_control_plane::ControlPlane;
use serde_json::{Value, json};

use crate::cluster::device::{
    CLUSTER_PODS, DEFAULT, Device, IDLE, NODE, is_gone, is_ready, mount, observe, pod_path, until,
};

const SENSOR: &str = "adc.husk.dev/light";

fn sensor_file(device: &Device) -> PathBuf {
    device.dir.path().join("iio/in_voltage0_raw")
}

/// Configures an ADC whose sysfs directory is an ordinary one.
pub(crate) fn add_sensor(device: &mut Device) {
    let dir = device.dir.path().join("iio");
    fs::create_dir(&dir).expect("a directory");
    fs::write(sensor_file(device), "1\n").expect("written");
    device.husk["devices"] = json!({SENSOR: {"device": dir, "channel": "voltage0"}});
}

pub(crate) fn pod_awaits_its_peripheral_after_a_reboot(plane: &ControlPlane, device: &mut Device) {
    observe(plane, NODE, |node| node["status"]["allocatable"][SENSOR] == "1");
    let mut pod = device.pod("meter", IDLE);
    (pod["spec"]["nodeName"], pod["spec"]["runtimeClassName"]) = (Value::Null, "husk-offline".into());
    pod["spec"]["containers"][0]["resources"] = json!({"limits": {SENSOR: "1"}});
    plane.create(CLUSTER_PODS, &pod);
    let uid = observe(plane, &pod_path("meter"), is_ready)["metadata"]["uid"].take();
    let command = ["sh", "-c", "echo -n x >> /out/debugged"];
    let mut debugger = json!({"name": "debug", "image": "toolbox", "imagePullPolicy": "Never", "command": command});
    debugger["volumeMounts"] = json!([{"name": "out", "mountPath": "/out"}]);
    let patch = json!({"spec": {"ephemeralContainers": [debugger]}});
    plane.patch(&format!("{}/ephemeralcontainers", pod_path("meter")), &patch);
    let has_debugged =
        |pod: &Value| pod["status"]["ephemeralContainerStatuses"][0]["state"]["terminated"]["exitCode"] == 0;
    observe(plane, &pod_path("meter"), has_debugged);
    for name in ["resolver", "server"] {
        // They ignore the signal, and would delay the shutdown.
        plane.delete(&format!("{}?gracePeriodSeconds=1", pod_path(name)));
        observe(plane, &pod_path(name), is_gone);
    }

    device.shut_down();
    assert_eq!(device.output("meter.stopped"), "yes");
    fs::remove_file(sensor_file(device)).expect("removed");
    device.start();
    observe(plane, NODE, |node| node["status"]["allocatable"][SENSOR] == "0");
    let waiting = observe(plane, &pod_path("meter"), |pod| pod["status"]["reason"].is_string());
    assert_eq!(
        (&waiting["status"]["phase"], &waiting["status"]["reason"]),
        (&json!("Pending"), &json!("WaitingForResources"))
    );
    fs::write(sensor_file(device), "1\n").expect("written");
    assert_eq!(observe(plane, &pod_path("meter"), is_ready)["metadata"]["uid"], uid);
    assert!(has_debugged(&plane.get(&pod_path("meter"))));
    assert_eq!(device.ready("meter")["spec"]["ephemeralContainers"][0], Value::Null);
    assert_eq!(device.output("debugged"), "x");
}

/// A pod and its claim are replaced under the same names while the link is down.
pub(crate) fn replaced_claim_is_fetched_again(plane: &ControlPlane, device: &Device) {
    let claim = format!("{DEFAULT}/persistentvolumeclaims/data");
    let create = |volume: &str| {
        let dir = device.dir.path().join("out").join(volume);
        fs::create_dir(&dir).expect("a directory");
        let (modes, size) = (json!(["ReadWriteOnce"]), json!({"storage": "1Mi"}));
        let spec = json!({"accessModes": modes, "capacity": size, "hostPath": {"path": dir}});
        plane.create("/api/v1/persistentvolumes", &json!({"metadata": {"name": volume}, "spec": spec}));
        observe(plane, &format!("/api/v1/persistentvolumes/{volume}"), |new| new["status"]["phase"] == "Available");
        let spec = json!({"accessModes": modes, "resources": {"requests": size}, "volumeName": volume});
        plane
            .create(&format!("{DEFAULT}/persistentvolumeclaims"), &json!({"metadata": {"name": "data"}, "spec": spec}));
        observe(plane, &claim, |claim| claim["status"]["phase"] == "Bound");
        let mut pod = device.pod("writer", &format!("echo {volume} > /data/file; {IDLE}"));
        mount(&mut pod, "data", json!({"persistentVolumeClaim": {"claimName": "data"}}));
        plane.create(CLUSTER_PODS, &pod);
    };
    create("old");
    until("the old volume", || device.output("old/file"), |text| text == "old");
    device.link.cut();
    plane.delete(&format!("{}?gracePeriodSeconds=0", pod_path("writer")));
    plane.delete(&claim);
    observe(plane, &claim, is_gone);
    create("new");
    device.link.restore();
    until("the new volume", || device.output("new/file"), |text| text == "new");
    assert_eq!(device.output("old/file"), "old");
}
