//! The examples for AWS IoT Core, Azure IoT Hub, ThingsBoard and any other broker.

use std::fs;

use husk_test_support::husk::root;
use husk_test_support::mqtt::{Account, Cloud, Publisher, Service};
use husk_test_support::pki::{Pki, secret};
use husk_test_support::site::service;
use husk_test_support::wait::try_until;
use husk_test_support::world::{PODS, is_ready};
use jiff::Timestamp;
use serde_json::{Value, json};

use crate::modbus::site::{PEER, Site};

const NODE: &str = "edge-7";

struct Gateway {
    site: Site,
    cloud: Cloud,
    /// The name of the bridge's pod.
    pod: String,
    address: String,
}

/// Returns an example for the host `broker`, with times that suit a test on a busy machine.
fn example(name: &str) -> String {
    let mut text = fs::read_to_string(root().join(format!("examples/gateway/{name}.yaml"))).expect("readable");
    for host in ["aws", "azure", "thingsboard", "broker"] {
        text = text.replace(&format!("{host}.example.com"), "broker");
    }

    let text = text.replace("MAX_WRITE_AGE, value: 30s", "MAX_WRITE_AGE, value: 10m");
    text.replace("boiler:502", "boiler:502\n      timeout: 10s")
}

fn command(value: f64) -> Value {
    json!({"id": "1", "device": "boiler", "register": "setpoint", "value": value, "time": Timestamp::now().to_string()})
}

impl Gateway {
    fn start(name: &str, kind: Service, port: u16) -> Option<Self> {
        let mut site = Site::start()?;
        let pki = Pki::new(&site.world.path("pki"));
        let account = Account { token: "first".into(), ..Account::new(kind, NODE) };
        let cloud = Cloud::start(&format!("{PEER}:{port}"), account, &pki.server_files());

        let files = if kind == Service::Aws { pki.files() } else { json!({"ca.crt": pki.files()["ca.crt"]}) };
        site.world.husk_stdout(&["delete", "service", "mqtt-bridge"]);
        site.apply(&service("broker", &format!("type: ExternalName, externalName: {PEER}")));
        site.apply(&secret("cloud-tls", &files));
        site.apply(&secret("cloud-login", &json!({"token": "first\n"})));
        site.apply(&example(name).replace("broker-tls", "cloud-tls"));

        let (pod, address) = site.world.until("the gateway is ready", |world| {
            let pod = Some(world.get(PODS)?.ok()["items"].get(0)?.clone()).filter(is_ready)?;
            Some((pod["metadata"]["name"].as_str()?.to_owned(), pod["status"]["podIP"].as_str()?.to_owned()))
        });
        Some(Self { site, cloud, pod, address })
    }

    /// Waits for a message on a topic that contains the text, and returns its payload.
    #[track_caller]
    fn receive(&self, topic: &str, text: &str) -> String {
        let found = try_until(|| {
            let messages = self.cloud.record().messages;
            let mut payloads = messages.iter().filter_map(|message| message.strip_prefix(topic)?.strip_prefix(' '));
            payloads.find(|payload| payload.contains(text)).map(String::from)
        });

        assert_eq!(self.cloud.record().violations, Vec::<String>::new());
        found.unwrap_or_else(|| panic!("no {text} on {topic}: {:.3000}", format!("{:?}", self.cloud.record())))
    }

    fn publisher(&self) -> Publisher {
        Publisher::connect(&self.address, 1883).expect("connected")
    }

    fn assert_restricted(&self, topic: &str) {
        let mut publisher = self.publisher();
        publisher.send(topic, &command(31.0).to_string()).expect("sent");
        assert!(publisher.flush().is_err(), "a pod may publish to {topic}");
    }

    /// Asserts that the cloud's command, and no earlier one, reaches the device.
    fn assert_written(&mut self, topic: &str, payload: &Value, result_topic: &str) {
        self.site.world.until("both subscriptions", |world| {
            let log = world.container_log(&self.pod, "modbus")?;
            (log.contains("subscribed to write commands") && !self.cloud.record().filters.is_empty()).then_some(())
        });

        self.cloud.send(topic, &payload.to_string());
        self.receive(result_topic, r#""written""#);
        assert_eq!(self.site.until_output("tcp", "655"), "ready\n6 102 [655]\n");
    }

    /// Queues messages while `interrupt` keeps the bridge from the cloud, and asserts that they arrive after `repair`.
    fn assert_drained(&self, count: usize, topic: &str, interrupt: impl FnOnce(&Cloud), repair: impl FnOnce()) {
        interrupt(&self.cloud);
        let backlog: Vec<_> = (0..count).map(|number| json!({"number": number}).to_string()).collect();
        let mut publisher = self.publisher();
        for payload in &backlog {
            publisher.send("modbus/backlog", payload).expect("sent");
        }
        publisher.flush().expect("acknowledged");

        repair();
        for payload in &backlog {
            self.receive(topic, payload);
        }
    }

    fn assert_token_is_renewed(&self, topic: &str) {
        let renew = || {
            try_until(|| (self.cloud.record().rejected_logins > 0).then_some(())).expect("the old token is rejected");
            self.site.apply(&secret("cloud-login", &json!({"token": "second\r\n"})));
        };
        self.assert_drained(5, topic, |cloud| cloud.replace_token("second"), renew);

        let pod = self.site.world.pod(&self.pod).expect("the same pod");
        assert_eq!(pod["status"]["initContainerStatuses"][0]["restartCount"], 0);
    }
}

impl Drop for Gateway {
    fn drop(&mut self) {
        if std::thread::panicking() {
            for container in ["bridge", "modbus"] {
                println!("{}", self.site.world.container_log(&self.pod, container).unwrap_or_default());
            }
        }
    }
}

#[test]
fn aws_example_works_on_port_443() {
    let Some(mut gateway) = Gateway::start("aws-iot-core", Service::Aws, 443) else { return };
    let topic = |rest: &str| format!("sites/{NODE}/{rest}");
    gateway.receive(&topic("status"), "online");
    assert!(gateway.receive(&topic("modbus/boiler"), "61.3").contains(NODE));

    gateway.assert_restricted("modbus/boiler/set");
    gateway.assert_written(&topic("modbus/boiler/set"), &command(65.5), &topic("modbus/boiler/result"));

    gateway.assert_drained(400, &topic("modbus/backlog"), Cloud::go_down, || gateway.cloud.come_up());
    gateway.receive(&topic("status"), "offline");

    let mut publisher = gateway.publisher();
    publisher.send("largest", &"x".repeat(128 << 10)).and_then(|()| publisher.flush()).expect("acknowledged");
    assert_eq!(gateway.receive(&topic("largest"), "x").len(), 128 << 10);
}

#[test]
fn azure_example_survives_an_expired_token() {
    let Some(mut gateway) = Gateway::start("azure-iot-hub", Service::Azure, 8883) else { return };
    let messages = format!("devices/{NODE}/messages");
    let topic = |kind: &str| format!("{messages}/events/$.ct=application%2Fjson&$.ce=utf-8&type={kind}");
    gateway.receive(&topic("reading"), "61.3");

    gateway.assert_restricted("commands/modbus");
    gateway.assert_written(&format!("{messages}/devicebound/%24.mid=7&a=b"), &command(65.5), &topic("result"));

    gateway.assert_token_is_renewed(&topic("reading"));
    gateway.receive(&format!("{messages}/events/type=status"), "offline");
}

#[test]
fn thingsboard_example_answers_rpc() {
    const TELEMETRY: &str = "v1/devices/me/telemetry";

    let started = Timestamp::now().as_millisecond();
    let Some(mut gateway) = Gateway::start("thingsboard", Service::ThingsBoard, 8883) else { return };
    let reading: Value = gateway.receive(TELEMETRY, "61.3").parse().expect("JSON");
    assert!(reading["ts"].as_i64() >= Some(started), "{reading}");
    assert!(reading["values"].as_object().expect("values").len() <= 7, "too many for the example's rate: {reading}");

    gateway.assert_restricted("commands/1");
    let request = json!({"method": "write", "params": command(65.5)});
    gateway.assert_written("v1/devices/me/rpc/request/17", &request, "v1/devices/me/rpc/response/17");

    gateway.assert_token_is_renewed(TELEMETRY);
}

#[test]
fn general_examples_name_the_node_and_survive_a_wrong_map() {
    let Some(mut gateway) = Gateway::start("mqtt-bridge", Service::Aws, 8883) else { return };
    let topic = format!("modbus/{NODE}/meter");
    gateway.site.apply(&example("modbus"));
    gateway.receive(&topic, "230.1");
    gateway.assert_restricted(&format!("modbus/{NODE}/boiler/set"));

    let world = &gateway.site.world;
    assert_eq!(world.husk_stdout(&["exec", "modbus", "--", "printenv", "HUSK_SERIAL"]).trim(), "rs485=115200");

    gateway.site.apply(&example("modbus").replace("float32", "flaot32"));
    let world = &mut gateway.site.world;
    world.event("modbus", "ContainerWarning", "flaot32");
    assert!(world.husk_stdout(&["describe", "pod", "modbus"]).contains("flaot32"));

    world.kill();
    let killed = Timestamp::now();
    world.start();
    world.until("a reading of the misspelt register", |_| {
        gateway.cloud.record().messages.iter().find_map(|message| {
            let reading: Value = message.strip_prefix(&topic)?.parse().ok()?;
            let time: Timestamp = reading["time"].as_str()?.parse().ok()?;
            (time > killed && reading["values"]["voltage"] == 230.1).then_some(())
        })
    });
}
