//! `husk check` validates the register maps of `modbus`.

use std::fs;

use husk_test_support::husk::{BAD_INPUT, command};
use husk_test_support::site::pod;
use serde_json::json;

use crate::cli::agent::CommandOutput;

const EXAMPLE: &str = include_str!("../../../examples/gateway/modbus.yaml");
const WRONG: &str = "devices:\n- {name: d, tcp: d, table: input, registers: [{name: r, address: 0, type: flaot32}]}\n";

fn check(files: &[&str]) -> CommandOutput {
    let directory = tempfile::tempdir().expect("a directory");
    let mut husk = command();
    husk.arg("check").current_dir(&directory);

    for (index, text) in files.iter().enumerate() {
        fs::write(directory.path().join(format!("{index}.yaml")), text).expect("written");
        husk.arg(format!("{index}.yaml"));
    }
    CommandOutput::new(husk.output().expect("husk starts"))
}

#[track_caller]
fn assert_rejected(files: &[&str], text: &str) {
    let result = check(files);
    assert!(result.code == BAD_INPUT && result.err.starts_with("0.yaml") && result.err.contains(text), "{result:?}");
}

#[track_caller]
fn assert_clean(files: &[&str]) {
    let result = check(files);
    assert!(result.code == 0 && !result.err.contains("register map"), "{result:?}");
}

fn wrong_object(kind: &str, field: &str, key: &str) -> String {
    json!({"apiVersion": "v1", "kind": kind, "metadata": {"name": "m"}, field: {key: WRONG}}).to_string()
}

#[test]
fn mistakes_in_a_map_are_reported() {
    assert_clean(&[EXAMPLE]);
    assert_rejected(&[&EXAMPLE.replace("float32", "flaot32")], "flaot32");
    assert_rejected(&[&EXAMPLE.replace("serial: rs485", "serial: rs232")], "rs232");

    assert_rejected(&[WRONG], "line 2");
    assert_clean(&[&WRONG.replace("flaot32", "float32")]);

    let secret = wrong_object("Secret", "stringData", "k");
    let volumes = "volumes: [{name: v, projected: {sources: [{secret: {name: m, items: [{key: k, path: p}]}}]}}]";
    let container =
        "image: modbus, env: [{name: MAP_FILE, value: /m}], volumeMounts: [{name: v, mountPath: /m, subPath: p}]";
    assert_rejected(&[&secret, &pod("p", "p", volumes, container)], "stringData[k]");

    let config_map = wrong_object("ConfigMap", "data", "map.yaml");
    let alone = check(&[&config_map]);
    assert!(alone.code == 0 && alone.err.contains("flaot32"), "{alone:?}");

    let mirrored = check(&[&EXAMPLE.replace("float32", "flaot32").replace("image: ", "image: example.com/")]);
    assert!(mirrored.code == 0 && mirrored.err.contains("flaot32"), "{mirrored:?}");

    let other = "image: example.com/other, volumeMounts: [{name: v, mountPath: /etc/modbus}]";
    assert_clean(&[&config_map, &pod("p", "p", "volumes: [{name: v, configMap: {name: m}}]", other)]);
}

#[test]
fn register_needs_a_type() {
    let untyped = EXAMPLE.replace("address: 100, type: uint16", "address: 100");
    assert_rejected(&[&untyped], "`type` of temperature is missing");

    let directory = tempfile::tempdir().expect("a directory");
    for (manifest, code) in [(untyped.as_str(), BAD_INPUT), (EXAMPLE, 0)] {
        fs::write(directory.path().join("pods.yaml"), manifest).expect("written");
        let output = command().current_dir(&directory).args(["bundle", "build", "pods.yaml", "-o", "a.tar"]).output();

        let result = CommandOutput::new(output.expect("husk starts"));
        assert!(result.code == code && result.err.contains("`type`") == (code != 0), "{result:?}");
        assert_eq!(directory.path().join("a.tar").exists(), code == 0);
    }
}

#[test]
fn mistakes_in_the_fleet_template_are_reported() {
    let fleet = include_str!("../../../runtime/cli/src/new/fleet/fleet.yaml.in").replace("{{name}}", "plant");
    let result = check(&[&fleet]);
    assert!(result.code == 0 && !result.err.contains("warning"), "{result:?}");

    let site = format!("\ndata:\n  pump-3.yaml: {}\n", json!(WRONG));
    assert_rejected(&[&fleet.replace("\ndata:\n", &site)], "data[pump-3.yaml]");

    let result = check(&[&fleet.replace("dev/trial", "dev/trail")]);
    assert!(result.code != 0 && result.err.contains("did you mean husk.dev/trial?"), "{result:?}");
}

#[test]
fn misspelt_peripheral_is_found_in_the_configuration() {
    let config = "husk: {devices: {gpio.husk.dev/compressor: {chip: gpiochip0, line: 4, direction: output}}}";
    let pod = |name: &str| {
        let container = format!("{{name: app, image: pause, resources: {{limits: {{gpio.husk.dev/{name}: 1}}}}}}");
        format!("{{apiVersion: v1, kind: Pod, metadata: {{name: cold}}, spec: {{containers: [{container}]}}}}")
    };

    assert_clean(&[&pod("compressor"), config]);
    assert_rejected(&[&pod("compresor"), config], "no device gpio.husk.dev/compresor");
}

#[test]
fn misspelt_secret_is_found_among_the_manifests() {
    let secret = "{apiVersion: v1, kind: Secret, metadata: {name: login}}";
    let pod = |name: &str| {
        let container = format!("{{name: app, image: pause, envFrom: [{{secretRef: {{name: {name}}}}}]}}");
        format!("{{apiVersion: v1, kind: Pod, metadata: {{name: {name}}}, spec: {{containers: [{container}]}}}}")
    };

    assert!(check(&[&pod("lgin"), secret]).err.contains("did you mean login?"));
    assert_clean(&[&pod("elsewhere"), secret]);
    assert_clean(&[&pod("login"), &pod("login2"), secret]);
}
