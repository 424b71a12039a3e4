//! `husk new`.

use std::fs;

use crate::agent::CommandOutput;
use crate::husk::{BAD_INPUT, command, run};
use crate::installation::{cargo, succeed};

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
