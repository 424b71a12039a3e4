//! The meter and the broker that the template `fleet` names, and the readings that arrive there.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use husk_control_plane::{Process, wait_for};
use husk_prerequisites::{DNSMASQ, MOSQUITTO, OPENSSL};
use husk_test_support::husk::{command, root, target_tmp};
use husk_test_support::peers::program;
use jiff::Timestamp;
use serde_json::{Value, json};

use crate::fleet::plant::{Device, Plant};

const METER: &str = "192.0.2.2";
const BROKER: &str = "192.0.2.3";
const NAME_SERVER: &str = "192.0.2.53";

pub(crate) struct Site {
    /// The manifest of `husk new meter --template fleet`.
    pub(crate) manifest: String,
    /// The directory of that project.
    pub(crate) dir: PathBuf,
    code: PathBuf,
    meter: Option<Process>,
    /// The broker, and the subscriber that records the readings.
    broker: Option<[Process; 2]>,
    _names: Process,
}

/// A message of `modbus` that has reached the broker.
pub(crate) struct Reading {
    pub(crate) node: String,
    /// The first level of its topic.
    pub(crate) prefix: String,
    pub(crate) taken: Timestamp,
    pub(crate) values: Value,
}

impl Site {
    /// Starts the servers, and issues a certificate for each node.
    pub(crate) fn start(plant: &Plant, nodes: &[impl AsRef<str>]) -> Option<Self> {
        program(MOSQUITTO, "mosquitto")?;
        let mut names = program(DNSMASQ, "dnsmasq")?;
        program(OPENSSL, "openssl")?;

        plant.husk("new meter --template fleet");
        let dir = plant.path("meter");
        let mut prepare = Command::new("sh");
        prepare.current_dir(&dir).arg(root().join("examples/cluster/broker.sh")).args([BROKER, "meter"]);
        let prepared = prepare.args(nodes.iter().map(AsRef::as_ref)).output().expect("sh starts");
        assert!(prepared.status.success(), "{prepared:?}");

        plant.write("resolv.conf", &format!("nameserver {NAME_SERVER}\n"));
        names.args(["--no-daemon", "--conf-file=/dev/null", "--no-resolv", "--bind-interfaces", "--local=/#/"]);
        names.arg(format!("--listen-address={NAME_SERVER}")).arg(format!("--host-record=meter.example.com,{METER}"));
        names.arg(format!("--host-record=broker.example.com,{BROKER}"));
        let names = Process::spawn(names, &dir.join("dnsmasq.log"));

        let manifest = fs::read_to_string(dir.join("fleet.yaml")).expect("created");
        let mut site = Self { manifest, dir, code: compiled_images(), meter: None, broker: None, _names: names };
        site.start_broker();
        site.start_meter();
        Some(site)
    }

    /// Starts an agent that has its credentials.
    pub(crate) fn add_gateway(&self, plant: &Plant, name: &str) -> Device {
        let host = self.dir.join(name);
        let tls = host.join("volumes/meter/tls");
        fs::create_dir_all(&tls).expect("a directory");
        for (owner, extension, file) in [("ca", "crt", "ca.crt"), (name, "crt", "tls.crt"), (name, "key", "tls.key")] {
            fs::copy(self.dir.join(format!("{owner}.{extension}")), tls.join(file)).expect("copied");
        }

        let mut device =
            plant.prepare_device(name, &json!({"cacheDir": self.code, "cluster": {"leaseInterval": "5s"}}));
        device.host = Some(host);
        device.start();
        device
    }

    pub(crate) fn start_meter(&mut self) {
        let mut meter = Command::new("python3");
        meter.arg(root().join("examples/cluster/meter.py")).args([METER, "502"]);
        self.meter = Some(Process::spawn(meter, &self.dir.join("meter.log")));
    }

    pub(crate) fn stop_meter(&mut self) {
        self.meter = None;
    }

    pub(crate) fn start_broker(&mut self) {
        let mut broker = program(MOSQUITTO, "mosquitto").expect("the broker is installed");
        broker.current_dir(&self.dir).args(["-c", "mosquitto.conf"]);
        let mut broker = Process::spawn(broker, &self.dir.join("broker.log"));
        wait_for("the broker", || {
            broker.assert_running();
            std::os::unix::net::UnixStream::connect(self.dir.join("broker.sock")).ok()
        });

        let mut subscriber = program(MOSQUITTO, "mosquitto_sub").expect("the broker's clients are installed");
        subscriber.current_dir(&self.dir).args(["--unix", "broker.sock", "-v", "-t", "+/+/meter"]);
        self.broker = Some([broker, Process::spawn(subscriber, &self.dir.join("readings"))]);
    }

    pub(crate) fn stop_broker(&mut self) {
        self.broker = None;
    }

    /// Returns the messages of the nodes whose names start with `node`, newest first.
    pub(crate) fn readings(&self, node: &str) -> Vec<Reading> {
        let parse = |line: &str| {
            let (topic, payload) = line.split_once(' ')?;
            let (prefix, _) = topic.split_once('/').filter(|(_, rest)| rest.starts_with(node))?;
            let message: Value = serde_json::from_str(payload).ok()?;

            Some(Reading {
                node: message["node"].as_str()?.into(),
                prefix: prefix.into(),
                taken: message["time"].as_str()?.parse().ok()?,
                values: message["values"].clone(),
            })
        };
        fs::read_to_string(self.dir.join("readings")).expect("readable").lines().rev().filter_map(parse).collect()
    }

    /// Returns a node's newest reading, if that has the meter's voltage and was taken after `since`.
    pub(crate) fn delivered(&self, node: &str, since: Timestamp) -> Option<Reading> {
        self.readings(node).into_iter().next().filter(|it| it.taken > since && it.values["voltage"] == 230.1)
    }

    /// Waits until a node delivers a reading that is taken from now on.
    #[track_caller]
    pub(crate) fn next_reading(&self, node: &str) -> Reading {
        let now = Timestamp::now();
        wait_for(&format!("a reading of {node}"), || self.delivered(node, now))
    }
}

/// Returns a code cache with the gateway's images, so that not every agent compiles them.
pub(crate) fn compiled_images() -> PathBuf {
    let containers = ["modbus", "mqtt-bridge"].map(|image| json!({"name": image, "image": image, "args": ["--help"]}));
    let spec = json!({"restartPolicy": "Never", "containers": containers});
    let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "compile"}, "spec": spec});
    let file = tempfile::NamedTempFile::new().expect("a file");
    fs::write(&file, pod.to_string()).expect("written");

    let cache = target_tmp().join("gateway-code");
    let output = command().arg("run").arg(file.path()).env("HUSK_CACHE", &cache).output().expect("husk starts");
    assert!(cache.read_dir().is_ok_and(|files| files.count() >= 2), "{output:?}");
    cache
}
