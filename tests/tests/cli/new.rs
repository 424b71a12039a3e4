//! `husk new`.

use std::fs;
use std::process::Command;

use husk_test_support::husk::{BAD_INPUT, command, root, run, share_code_cache, start};
use husk_test_support::installation::{cargo, succeed};

use crate::cli::agent::CommandOutput;

#[test]
fn generated_project_builds_and_runs() {
    let directory = tempfile::tempdir().expect("a directory");
    fs::write(directory.path().join("Cargo.toml"), "[workspace]\n").expect("written");
    let mut new = command();
    new.current_dir(&directory).args(["new", "my-sensor"]).env("CARGO_TARGET_DIR", directory.path().join("shared"));
    let instructions = succeed(&mut new);
    assert!(instructions.contains("cd my-sensor\n") && instructions.ends_with("husk run pod.yaml\n"), "{instructions}");

    let project = directory.path().join("my-sensor");
    let arguments = instructions.lines().find_map(|line| line.trim().strip_prefix("cargo ")).expect("a build command");
    let mut build = cargo();
    build.current_dir(&project).args(arguments.split(' ')).env("CARGO_TARGET_DIR", directory.path().join("shared"));
    succeed(build.env("RUSTFLAGS", "-D warnings").arg("--offline"));
    let ended = run(&project.join("pod.yaml"), &[]);
    assert_eq!((ended.code, ended.stderr.contains("warning")), (Some(0), false), "{}", ended.stderr);
    assert_eq!(ended.log("my-sensor"), ["Hello from my-sensor"]);
}

#[test]
fn project_contains_the_whole_sdk() {
    let directory = tempfile::tempdir().expect("a directory");
    let project = directory.path().join("my-sensor");
    succeed(command().current_dir(&directory).args(["new", "--sdk", "my-sensor"]));
    for part in ["src", "wit"] {
        let original = root().join("guest-sdk").join(part);
        succeed(Command::new("diff").arg("-r").arg(original).arg(project.join("husk-guest").join(part)));
    }

    // The installation tests build and run such a project.
    let metadata = succeed(cargo().current_dir(&project).args(["metadata", "--no-deps", "--format-version=1"]));
    let metadata: serde_json::Value = serde_json::from_str(&metadata).expect("JSON");
    let packages = metadata["packages"].as_array().expect("a list");
    assert!(packages.iter().any(|package| package["name"] == "husk-guest"), "{metadata}");
}

#[test]
fn project_cannot_have_the_name_of_its_sdk() {
    let directory = tempfile::tempdir().expect("a directory");
    let output = command().current_dir(&directory).args(["new", "--sdk", "husk-guest"]).output().expect("husk starts");

    let result = CommandOutput::new(output);
    assert!(result.code == BAD_INPUT && result.err.contains("choose another name"), "{result:?}");
    assert_eq!(directory.path().read_dir().expect("readable").count(), 0);
}

/// The language tests build and run these projects.
#[test]
fn manifests_of_the_library_templates_are_valid() {
    let directory = tempfile::tempdir().expect("a directory");
    for template in ["rust-mqtt", "python-mqtt"] {
        let instructions = succeed(command().current_dir(&directory).args(["new", "--template", template, template]));
        assert!(instructions.contains("MQTT_URL") && instructions.ends_with("husk run pod.yaml\n"), "{instructions}");

        for manifest in ["pod.yaml", "pod-tls.yaml", "."] {
            succeed(command().current_dir(directory.path().join(template)).args(["check", manifest]));
        }
    }
}

/// The tests of microcontrollers build and run these projects.
#[test]
fn microcontroller_templates_have_their_sdk_and_valid_manifests() {
    let directory = tempfile::tempdir().expect("a directory");
    for (template, sdk) in [("mcu-rust", "husk-guest/src/lib.rs"), ("mcu-c", "include/husk-mcu.h")] {
        succeed(command().current_dir(&directory).args(["new", "--template", template, template]));

        let project = directory.path().join(template);
        assert!(project.join(sdk).is_file(), "{template}");
        succeed(command().current_dir(&project).args(["check", "pod.yaml", "board.yaml"]));
    }
}

#[test]
fn gateway_runs_without_a_build() {
    let directory = tempfile::tempdir().expect("a directory");
    let instructions = succeed(command().current_dir(&directory).args(["new", "--template", "gateway", "plant"]));
    assert!(instructions.ends_with("  cd plant\n  husk run gateway.yaml\n"), "{instructions}");

    // Nothing listens at these addresses, which belong to the pod.
    let manifest = directory.path().join("plant/gateway.yaml");
    let text = fs::read_to_string(&manifest).expect("created");
    let text = text.replace("meter.example.com", "127.0.0.1").replace("broker.example.com:1883", "127.0.0.1:1");
    fs::write(&manifest, text).expect("written");

    // The tests of the two images compile them into the agents' cache.
    share_code_cache(directory.path());
    let mut gateway = start(&manifest, &["--cache-dir", &directory.path().join("modules").to_string_lossy()]);
    gateway.wait_for_log("modbus", "INFO  broker: connected");
    gateway.interrupt();
    assert_eq!(gateway.finish().terminated("modbus")["exitCode"], 0);
}

#[test]
fn invalid_template_creates_nothing() {
    let directory = tempfile::tempdir().expect("a directory");
    let cases = [
        ("new app --template java", "possible values: hello, rust-mqtt, python-mqtt"),
        ("new app --template python-mqtt --sdk", "--sdk works only with the template `hello`"),
    ];
    for (arguments, message) in cases {
        let output = command().current_dir(&directory).args(arguments.split(' ')).output().expect("husk starts");
        let result = CommandOutput::new(output);
        assert!(result.code == BAD_INPUT && result.err.contains(message), "{result:?}");
    }
    assert_eq!(directory.path().read_dir().expect("readable").count(), 0);
}

#[test]
fn name_that_looks_like_a_yaml_value_stays_a_string() {
    let directory = tempfile::tempdir().expect("a directory");
    succeed(command().current_dir(&directory).args(["new", "null"]));
    succeed(command().current_dir(&directory).args(["check", "null/pod.yaml"]));
}

#[test]
fn invalid_names_create_nothing() {
    let directory = tempfile::tempdir().expect("a directory");
    for name in ["", "Sensor", "my_sensor", "1st", "sensor-", "a/b", "..", "build", &"a".repeat(64)] {
        let result =
            CommandOutput::new(command().current_dir(&directory).args(["new", name]).output().expect("husk starts"));
        assert!(result.code == BAD_INPUT && result.err.contains("invalid value"), "{name:?}: {result:?}");
    }
    assert_eq!(directory.path().read_dir().expect("readable").count(), 0);
}

#[test]
fn existing_directory_is_not_modified() {
    let directory = tempfile::tempdir().expect("a directory");
    let project = directory.path().join("app");
    fs::create_dir(&project).expect("created");
    fs::write(project.join("pod.yaml"), "mine").expect("written");
    let result =
        CommandOutput::new(command().current_dir(&directory).args(["new", "app"]).output().expect("husk starts"));
    assert!(result.code == BAD_INPUT && result.err.contains("`app` already exists"), "{result:?}");
    assert_eq!(fs::read_to_string(project.join("pod.yaml")).expect("kept"), "mine");
    assert_eq!(project.read_dir().expect("readable").count(), 1);
}
