//! Readings, across faults and changes to the map.

use std::fs;
use std::net::{TcpListener, UdpSocket};

use husk_test_support::world::restarts;
use jiff::Timestamp;
use serde_json::{Value, json};

use crate::modbus::site::{Site, example, example_with, messages};

fn meter() -> Value {
    json!({"voltage": 230.1, "power": -1500, "energy": 12345.67})
}

fn boiler() -> Value {
    json!({"temperature": 61.3, "alarm": true, "setpoint": 60.0, "pump": true, "flame": false})
}

fn time(message: &Value) -> Timestamp {
    message["time"].as_str().expect("a string").parse().expect("RFC 3339")
}

fn until_new_readings(site: &mut Site) {
    let now = Timestamp::now();
    site.until_message("modbus/meter", |message| message["values"] == meter() && time(message) > now);
    site.until_message("modbus/boiler", |message| message["values"] == boiler() && time(message) > now);
}

#[test]
fn example_recovers_from_noise_and_unplugging() {
    let Some(mut site) = Site::start() else { return };
    site.start_broker();
    site.apply(&example());
    until_new_readings(&mut site);
    site.until_message("modbus/meter", |message| message["values"]["model"] == "EM-24");

    let plan = site.world.husk_stdout(&["exec", "modbus", "--", "modbus", "check"]);
    assert!(plan.contains("meter: every 1s: input 0-5: voltage, power, energy\n"), "{plan}");

    fs::write(site.world.path("port.noise"), "").expect("written");
    site.until_message("modbus/meter", |message| message["errors"]["power"] == "invalid response");
    site.stop_devices();
    site.until_output("messages", "serial.husk.dev/rs485: serial port closed");
    site.until_output("messages", "boiler port 502: Connection refused");

    fs::remove_file(site.world.path("port.noise")).expect("removed");
    site.start_devices();
    until_new_readings(&mut site);

    assert_eq!(restarts(&site.world.wait_until_running("modbus")), 0);
    for message in messages(&site.world, "modbus/meter") {
        assert!([meter(), json!({"model": "EM-24"}), json!({})].contains(&message["values"]), "{message}");
    }
}

#[test]
fn map_is_reloaded_unless_it_is_wrong() {
    let Some(mut site) = Site::start() else { return };
    let manifest = example_with("{name: OUTPUT, value: stdout}");
    site.apply(&manifest.replace("serial: rs485", "serial: other"));
    site.world
        .pod_until("modbus", |pod| pod["status"].to_string().contains("line 3: `serial` names an unclaimed port"));
    site.world.delete("modbus");
    site.world.wait_until_gone("modbus");

    site.apply(&manifest);
    site.until_logged(r#""voltage":230.1"#);
    site.apply(&manifest.replace("float32", "real"));
    site.until_logged(r#"/etc/modbus/map.yaml, line 8: `type` cannot be "real""#);
    site.until_page("/metrics", "modbus_map_valid 0");
    site.until_page("/metrics", r#"modbus_value{device="meter",register="voltage"} 230.1"#);

    site.apply(&manifest.replace("voltage", "u1").replace("address: 101", "address: 99"));
    site.until_logged(r#""u1":230.1"#);
    site.until_logged(r#""temperature":61.3,"setpoint":60.0},"errors":{"alarm":"exception 2 (illegal data address)"}"#);
    assert!(!site.until_page("/metrics", "modbus_map_valid 1").contains("voltage"));
    site.until_page("/readyz", "200 OK");
    assert_eq!(restarts(&site.world.wait_until_running("modbus")), 0);
}

#[test]
fn wrong_map_is_an_event_and_survives_a_power_cut() {
    let Some(mut site) = Site::start() else { return };
    for (state_dir, after_restart) in
        [("/var/lib/modbus", "registers=9 writable=1"), ("/absent", "registers=8 writable=0")]
    {
        let manifest =
            example_with(&format!("{{name: OUTPUT, value: stdout}}, {{name: STATE_DIR, value: {state_dir}}}"));
        site.apply(&manifest);
        site.until_logged(r#""voltage":230.1"#);
        site.apply(&manifest.replace("float32", "flaot32"));
        site.until_logged("flaot32");
        site.world.event("modbus", "ContainerWarning", "flaot32");

        site.world.kill();
        site.world.start();
        site.until_page("/metrics", r#"register="power"} -1500"#);
        site.until_page("/metrics", "modbus_map_valid 0");
        site.until_page("/readyz", "the map is wrong");
        site.until_logged(after_restart);

        site.world.delete("modbus");
        site.world.wait_until_gone("modbus");
    }
}

#[test]
fn polling_continues_beside_dead_devices() {
    let Some(mut site) = Site::start() else { return };
    let _silent_device = TcpListener::bind("192.0.2.8:502").expect("bound");
    let _silent_resolver = UdpSocket::bind("192.0.2.7:53").expect("bound");
    let devices = "devices:
    - {name: absent, serial: rs485, unit: 9, registers: &list [{name: r, table: coil, address: 0}]}
    - {name: silent, tcp: 192.0.2.8, registers: *list}
    - {name: unresolved, tcp: plc.example., registers: *list}";
    site.start_broker();
    site.apply(&example_with("").replace("devices:", devices));

    for name in ["absent", "silent"] {
        site.until_message(&format!("modbus/{name}"), |message| message["errors"]["r"] == "no response");
        site.until_page("/metrics", &format!("modbus_device_up{{device=\"{name}\"}} 0"));
    }
    site.world.event("modbus", "ContainerWarning", "readings are missing");
    until_new_readings(&mut site);
    site.until_page("/readyz", "200 OK");
}

#[test]
fn readings_are_buffered_while_the_broker_is_away() {
    let Some(mut site) = Site::start() else { return };
    site.start_broker();
    site.apply(&example_with("{name: BUFFER_BYTES, value: '4096'}"));
    until_new_readings(&mut site);

    site.stop("broker");
    site.until_page("/readyz", "the broker is not connected");
    let outage = Timestamp::now();
    site.until_logged("the buffer is full");
    assert!(!site.until_page("/metrics", "modbus_mqtt_connected 0").contains("modbus_mqtt_dropped_total 0"));

    // Without devices, no further readings displace the buffered ones.
    site.apply("{apiVersion: v1, kind: ConfigMap, metadata: {name: modbus}, data: {map.yaml: 'devices: []'}}");
    site.until_logged("devices=0");
    site.start_broker();
    site.until_message("modbus/boiler", |message| time(message) > outage);
    site.until_page("/metrics", "modbus_mqtt_buffered_messages 0");
}

#[test]
fn stop_signal_ends_the_container_cleanly() {
    let Some(mut site) = Site::start() else { return };
    site.start_broker();
    // The finalizer keeps the status of the deleted pod.
    site.apply(&example().replace("labels: {app: modbus}", "finalizers: [example.com/keep]"));
    until_new_readings(&mut site);

    site.world.delete("modbus");
    let code = |pod: &Value| pod["status"]["containerStatuses"][0]["state"]["terminated"]["exitCode"].as_i64();
    assert_eq!(code(&site.world.pod_until("modbus", |pod| code(pod).is_some())), Some(0));
}
