//! Write commands.

use jiff::Timestamp;
use serde_json::{Value, json};

use crate::modbus::site::{Site, example_with};

/// Returns the example with timeouts that an overloaded machine does not exceed.
fn manifest() -> String {
    example_with("{name: MAX_WRITE_AGE, value: 10m}").replace("interval: 1s", "interval: 1s\n      timeout: 10s")
}

fn command(id: &str, register: &str, value: impl Into<Value>) -> Value {
    json!({"id": id, "register": register, "value": value.into(), "time": Timestamp::now().to_string()})
}

/// Sends a command, and returns its result.
fn send(site: &mut Site, device: &str, command: &Value) -> Value {
    site.publish(&format!("modbus/{device}/set"), command, &[]);
    site.until_message(&format!("modbus/{device}/result"), |result| result["id"] == command["id"])
}

#[test]
fn only_fresh_permitted_commands_reach_the_device() {
    let Some(mut site) = Site::start() else { return };
    site.start_broker();
    site.publish("modbus/boiler/set", &command("kept", "setpoint", 31), &["--retain"]);
    site.apply(&manifest());
    site.until_output("messages", "the message is retained");

    for (command, reason) in [
        (command("1", "pump", false), "read-only"),
        (command("2", "setpoint", 81), "from 30 to 80"),
        (json!({"id": "3", "register": "setpoint", "value": 32, "time": "2020-01-01T00:00:00Z"}), "MAX_WRITE_AGE"),
        (json!({"id": "4", "register": "setpoint", "value": 33}), "`time` is missing"),
    ] {
        let result = send(&mut site, "boiler", &command);
        assert!(result["status"] == "rejected" && result["error"].to_string().contains(reason), "{result}");
    }

    let mut valid = command("5", "setpoint", 65.5);
    assert_eq!(send(&mut site, "boiler", &valid)["status"], "written");
    valid["id"] = "repeated".into();
    assert_eq!(send(&mut site, "boiler", &valid)["status"], "rejected");

    site.until_message("modbus/boiler", |message| message["values"]["setpoint"] == 65.5);
    assert_eq!(site.until_output("tcp", "655"), "ready\n6 102 [655]\n");
}

#[test]
fn every_write_function_is_understood() {
    let Some(mut site) = Site::start() else { return };
    let registers = "registers:
      - {name: relay, table: coil, address: 5, writable: true}
      - {name: mode, table: holding, address: 101, type: int16, writable: true}
      - {name: limit, table: holding, address: 103, type: float32, writable: true}";
    site.start_broker();
    site.apply(&manifest().replace("registers:", registers).replace(":502", ":502\n      writeFunction: multiple"));
    site.until_logged("subscribed to write commands");

    for device in ["meter", "boiler"] {
        for command in [command("1", "relay", true), command("2", "mode", -2), command("3", "limit", 1.5)] {
            assert_eq!(send(&mut site, device, &command)["status"], "written");
        }
    }
    assert_eq!(site.until_output("rtu", "103"), "ready\n5 5 [1]\n6 101 [65534]\n16 103 [16320, 0]\n");
    assert_eq!(site.until_output("tcp", "103"), "ready\n15 5 [1]\n16 101 [65534]\n16 103 [16320, 0]\n");
}
