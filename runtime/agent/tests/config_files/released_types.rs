//! Tests that the deprecated readers of a configuration return their part of it.

#![allow(deprecated)]

use husk_agent::{AgentConfiguration, ClusterSettings, Configuration};
use husk_engine::FuelCounter;
use tempfile::NamedTempFile;

const TEXT: &str = "\
maxPods: 7
port: 10260
husk:
  nodeName: a
  fuelCounter: Wasmtime
  writesPerDay: 1Gi
  logs: {maxFiles: 3}
  cluster: {metered: true}
  devices:
    serial.husk.dev/meter: {path: /dev/ttyS1, parity: even}
    can.husk.dev/engine: {interface: can0}
";

fn file(text: &str) -> NamedTempFile {
    let file = NamedTempFile::new().expect("a file");
    std::fs::write(&file, text).expect("a writable file");
    file
}

#[test]
fn released_type_holds_its_fields() {
    let file = file(&format!("{TEXT}cgroupDriver: systemd\n"));
    let (mut released, warnings) = AgentConfiguration::read_with_warnings(file.path()).expect("valid");
    assert_eq!(
        warnings,
        [format!("{}: these kubelet fields have no effect in Husk: cgroupDriver", file.path().display())]
    );
    assert_eq!((released.max_pods, released.husk.node_name.as_deref()), (Some(7), Some("a")));
    assert_eq!(Vec::from_iter(released.husk.devices.0.keys()), ["serial.husk.dev/meter"]);
    assert_eq!(released.limits(), Configuration::from_yaml(TEXT).expect("valid").limits());

    let other = AgentConfiguration { max_pods: Some(8), ..released.clone() };
    assert_eq!(released.differences(&other), [("maxPods".to_owned(), true)]);
    released.apply_reloadable(&other);
    assert_eq!(released, other);

    let json = serde_json::to_value(&released).expect("JSON");
    assert_eq!(serde_json::from_value::<AgentConfiguration>(json).expect("valid"), released);
}

#[test]
fn partial_readers_ignore_other_fields() {
    let file = file(&format!("{TEXT}  metering: 1\nunknown: 1\n"));
    let path = file.path();
    assert!(AgentConfiguration::read(path).is_err());

    assert_eq!(AgentConfiguration::read_fuel_counter(path).expect("valid"), FuelCounter::Wasmtime);
    assert_eq!(AgentConfiguration::read_writes_per_day(path).expect("valid"), Some(1 << 30));
    assert_eq!(AgentConfiguration::read_log_policy(path).expect("valid").max_files, 3);
    assert_eq!(ClusterSettings::read(path).expect("valid"), Configuration::from_yaml(TEXT).expect("valid").cluster());
    assert!(ClusterSettings::from_yaml("address: here").is_err());
}
