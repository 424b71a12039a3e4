//! The MQTT templates of `husk new`, against mosquitto and pymodbus.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use husk_prerequisites::{MOSQUITTO, find_program, pymodbus};
use husk_test_support::husk::{Run, root};
use husk_test_support::peers::Process;
use husk_test_support::pki::{Pki, secret};
use serde_json::Value;

use crate::languages::project::{self, NAME, succeed};
use crate::languages::site::{FIRST, METER, SECOND, Site, finish_without_restart, serve, until_logged};

const RUST: &str = "rust-mqtt";
const PYTHON: &str = "python-mqtt";

const SERVICE: &str = "{apiVersion: v1, kind: Service, metadata: {name: broker}, spec: {type: ExternalName, externalName: b.example.com}}";

/// A built project, and a site for it.
struct Gateway {
    template: &'static str,
    project: PathBuf,
    python: PathBuf,
    site: Site,
}

impl Gateway {
    /// Returns `None` outside the namespace, or if a prerequisite is missing.
    fn new(template: &'static str) -> Option<Self> {
        let programs = ["mosquitto", "mosquitto_pub", "mosquitto_sub"];
        MOSQUITTO.check(programs.iter().all(|name| find_program(name).is_some())).then_some(())?;
        let python = pymodbus::interpreter()?;

        let project = project::build(template);
        Some(Self { template, project, python, site: Site::start()? })
    }

    fn start_meter(&self) -> Process {
        let script = root().join("tests/tests/modbus/device.py");
        serve(Command::new(&self.python).arg(script).args(["tcp", METER]), METER, 502)
    }

    /// Starts a broker with a plain listener, and with further settings.
    fn start_broker(&self, address: &str, settings: &str) -> Process {
        let plain = format!("user root\nallow_anonymous true\nlog_dest none\nlistener 1883 {address}\n");
        let config = self.site.write("mosquitto.conf", &(plain + settings));
        serve(program("mosquitto").args(["-c", &config]), address, 1883)
    }

    /// Runs a changed copy of one of the project's manifests, with further objects.
    fn run_edited(&self, manifest: &str, (from, to): (&str, &str), objects: &[&str]) -> Run {
        let original = fs::read_to_string(self.project.join(manifest)).expect("readable");
        assert!(original.contains(from), "{original}");

        let pod = original.replace(from, to).replace("image: .", &format!("image: {}", self.project.display()));
        self.site.write(manifest, &[&[pod.as_str()], objects].concat().join("\n---\n"));
        self.site.run(&self.site.path(manifest), &[])
    }

    /// Asserts that the pod connects to the broker, and that messages pass in both directions.
    fn assert_exchange(&self, run: &mut Run, address: &str) {
        until_logged(run, "connected to ");

        let command = format!("to {address}");
        let topic = format!("husk/{NAME}/commands");
        succeed(program("mosquitto_pub").args(["-h", address, "-t", &topic, "-m", &command, "-r", "-q", "1"]));
        run.wait_for_log(NAME, &format!("command: {command}"));

        let topic = format!("husk/{NAME}/readings");
        let reading = succeed(program("mosquitto_sub").args(["-h", address, "-t", &topic, "-C", "1", "-W", "120"]));
        let reading: Value = serde_json::from_str(&reading).expect("JSON");
        match self.template {
            PYTHON => assert!((reading["voltage"].as_f64().expect("a number") - 230.1).abs() < 1e-4, "{reading}"),
            _ => assert!(reading["seq"].is_u64(), "{reading}"),
        }
    }
}

fn program(name: &str) -> Command {
    Command::new(find_program(name).expect("checked at the start"))
}

/// Runs the unchanged `pod.yaml` while its peers are absent, then start, and then restart. The broker moves.
fn follows_a_dns_name(template: &'static str) {
    let Some(mut gateway) = Gateway::new(template) else { return };
    let mut run = gateway.site.run(&gateway.project.join("pod.yaml"), &[]);
    until_logged(&mut run, "Connection refused");

    for address in [FIRST, SECOND] {
        gateway.site.move_to(address);
        let _meter = gateway.start_meter();
        let _broker = gateway.start_broker(address, "");
        gateway.assert_exchange(&mut run, address);
    }
    finish_without_restart(run, NAME);
}

/// Runs `pod-tls.yaml` with a Service's name. The broker rejects the client's certificate at first, and restarts twice.
fn uses_mutual_tls(template: &'static str) {
    let Some(mut gateway) = Gateway::new(template) else { return };
    let pki = Pki::new(&gateway.site.path("pki"));
    let wrong_ca = pki.listener(FIRST).replace("client/ca.pem", "server/ca.pem");
    let rejecting = gateway.start_broker(FIRST, &wrong_ca);

    let credentials = secret("broker-tls", &pki.files());
    let mut run = gateway.run_edited("pod-tls.yaml", ("broker.example.com", "broker"), &[SERVICE, &credentials]);
    run.wait_for(|object| object["reason"] == "TLSFailed");
    drop(rejecting);

    for address in [FIRST, SECOND] {
        gateway.site.move_to(address);
        let _meter = gateway.start_meter();
        let _broker = gateway.start_broker(address, &pki.listener(address));
        gateway.assert_exchange(&mut run, address);
    }
    finish_without_restart(run, NAME);
}

fn rejects_invalid_urls(template: &'static str) {
    let Some(gateway) = Gateway::new(template) else { return };
    let cases = [
        ("mqtts://broker.example.com:8883", "add broker.example.com:8883 to the pod's annotation husk.dev/tls"),
        ("broker.example.com", "MQTT_URL is not valid"),
        ("mqtt://broker.example.com:99999", "MQTT_URL is not valid"),
    ];
    for (url, message) in cases {
        let mut run = gateway.run_edited("pod.yaml", ("mqtt://broker.example.com:1883", url), &[]);
        until_logged(&mut run, message);

        let status = run.wait_for(|object| !husk_test_support::husk::ended(object, NAME).is_null());
        assert_eq!(husk_test_support::husk::ended(status, NAME)["exitCode"], 1);
    }
}

#[test]
fn rust_follows_a_dns_name() {
    follows_a_dns_name(RUST);
}

#[test]
fn python_follows_a_dns_name() {
    follows_a_dns_name(PYTHON);
}

#[test]
fn rust_uses_mutual_tls() {
    uses_mutual_tls(RUST);
}

#[test]
fn python_uses_mutual_tls() {
    uses_mutual_tls(PYTHON);
}

#[test]
fn rust_rejects_invalid_urls() {
    rejects_invalid_urls(RUST);
}

#[test]
fn python_rejects_invalid_urls() {
    rejects_invalid_urls(PYTHON);
}

#[test]
fn rust_passes_its_linters() {
    let config = root().display().to_string();
    let script = format!(
        "cargo fmt --check -- --config-path '{config}'\ncargo clippy --release --target wasm32-wasip2 -- -D warnings"
    );
    project::shell(&script, &project::build(RUST));
}
