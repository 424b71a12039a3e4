//! A fleet on slow links, a fifth of which is offline, through a rollout, a mistake and two rotations.

use husk_control_plane::{Authority, Options, wait_for};
use husk_test_support::world::restarts;
use serde_json::{Value, json};

use crate::fleet::plant::{Device, Plant, SLOW, report};

struct Scene {
    plant: Plant,
    devices: Vec<Device>,
}

impl Scene {
    fn offline(&self) -> &[Device] {
        &self.devices[..self.devices.len() / 5]
    }

    /// Waits until every node has a row in `husk fleet status` for which `check` holds.
    fn wait_for_all(&self, what: &str, check: impl Fn(&Value) -> bool) {
        report(&format!("waiting for {what}"));
        wait_for(what, || {
            (self.plant.status().iter().filter(|node| check(node)).count() == self.devices.len()).then_some(())
        });
    }

    /// Runs a step while a fifth of the devices is offline, and the cluster knows that.
    fn during_outage(&self, step: impl FnOnce(usize)) {
        self.offline().iter().for_each(|device| device.link.cut());
        let is_cut = |node: &Value| self.offline().iter().any(|device| node["name"] == device.name);
        self.wait_for_all("the outage", |node| (node["status"] == "Offline") == is_cut(node));

        step(self.devices.len() - self.offline().len());
        self.offline().iter().for_each(|device| device.link.restore());
        self.wait_for_all("the end of the outage", |node| node["status"] == "Ready");
    }

    /// Returns the uid and the restart count of the one pod that runs on each device.
    fn workloads(&self) -> Vec<(Value, i64)> {
        let workload = |device: &Device| match &device.running()[..] {
            [pod] => (pod["metadata"]["uid"].clone(), restarts(pod)),
            other => panic!("{} runs {} pods", device.name, other.len()),
        };
        self.devices.iter().map(workload).collect()
    }
}

#[test]
fn fleet_is_updated_and_its_keys_are_rotated() {
    let count: usize = std::env::var("HUSK_FLEET_SIZE").map_or(50, |size| size.parse().expect("a number"));
    let controller_args = ["--node-monitor-grace-period=25s", "--node-monitor-period=2s"].map(String::from).to_vec();
    let Some(plant) = Plant::start(Options { controller_args, ..Options::default() }) else { return };
    plant.release(1, &["old"]);
    let devices = (0..count)
        .map(|number| plant.add_device(&format!("pump-{number:02}"), &json!({"cluster": {"leaseInterval": "5s"}})))
        .collect();
    let mut scene = Scene { plant, devices };
    let plant = &scene.plant;

    scene.devices.iter().for_each(|device| device.link.limit(SLOW));
    plant.downloads.limit(SLOW);
    plant.deploy("1", "true", json!({}));
    plant.wait_for_ready("1", count);

    // A good version reaches all.
    plant.release(2, &["old"]);
    plant.downloads.limit(SLOW);
    scene.during_outage(|online| {
        plant.set_image("2");
        plant.wait_for_ready("2", online);
    });
    plant.wait_for_ready("2", count);

    // A mistyped tag stops no workload.
    let before = scene.workloads();
    let has_failed = |device: &Device| {
        plant
            .pods("typo")
            .iter()
            .any(|pod| pod["spec"]["nodeName"] == device.name && pod["status"]["reason"] == "PreparationFailed")
    };
    scene.during_outage(|_| {
        plant.set_image("typo");
        wait_for("a failed pull", || scene.devices.iter().rev().any(has_failed).then_some(()));
    });
    wait_for("the failed pulls of the devices that were offline", || {
        scene.offline().iter().all(has_failed).then_some(())
    });
    assert_eq!(scene.workloads(), before);
    plant.set_image("2");
    plant.wait_for_ready("2", count);

    // The signing key is replaced, and the running version stays startable.
    let before = scene.workloads();
    plant.sign_and_push(&["new"]);
    plant.downloads.limit(SLOW);
    plant.sign_settings("{version: 1, trustedKeys: [new.pub.pem]}", &["old"]);
    let old_keys = plant.status()[0]["keys"].clone();
    scene.during_outage(|online| {
        let progress = plant.husk("fleet configure settings.json --wave 50%");
        assert!(
            progress.contains(&format!("finished: {online} of {count} done, 0 failed, {} offline", count - online)),
            "{progress}"
        );
    });
    scene.wait_for_all("the new key", |node| {
        node["settings"] == 1 && node["keys"] != old_keys && node["keys"][1].is_null()
    });
    assert_eq!(scene.workloads(), before);

    let mut device = scene.devices.pop().expect("a device");
    plant.downloads.cut();
    device.world.kill();
    device.start();
    wait_for("the pod after a power cut", || device.running().pop());
    plant.downloads.restore();
    let spec = json!({"nodeName": device.name, "runtimeClassName": "husk", "containers": [{"name": "a", "image": plant.image("1")}]});
    plant.fleet.plane.create(husk_test_support::world::PODS, &json!({"metadata": {"name": "revoked"}, "spec": spec}));
    let refused = |pod: &Value| {
        pod["status"]["containerStatuses"].to_string().contains("not signed by a key in husk.trustedKeys")
    };
    wait_for("the refusal of the old key's code", || plant.fleet.pod("revoked").filter(refused));
    scene.devices.push(device);

    // The CA is replaced in three steps. The offline devices learn of the new one when they return.
    let before = scene.workloads();
    let old = scene.plant.fleet.plane.authority().own().certificate;
    let new = Authority::generate();
    let hash = new.hash()["sha256:".len()..][..12].to_owned();

    scene.offline().iter().for_each(|device| device.link.cut());
    scene.plant.fleet.plane.restart_with_authorities(None, &new.own().certificate);
    scene.offline().iter().for_each(|device| device.link.restore());
    scene.wait_for_all("both CAs", |node| node["authorities"][1] == hash);

    scene.plant.fleet.plane.restart_with_authorities(Some(new), &old);
    scene.wait_for_all("the new certificates", |node| node["issuer"] == hash);

    scene.plant.fleet.plane.restart_with_authorities(None, "");
    scene.wait_for_all("the end of the old CA", |node| {
        node["authorities"] == json!([hash]) && node["status"] == "Ready"
    });
    assert!(scene.plant.husk("fleet log pump-00").contains("the cluster's CAs have changed"));
    assert_eq!(scene.workloads(), before);
}
