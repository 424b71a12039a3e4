//! `run` and `check` accept bundles, and the other subcommands name the right one.

use std::fs;

use husk_test_support::fixtures;
use husk_test_support::husk::{BAD_INPUT, start};
use husk_test_support::world::World;
use serde_json::{Value, json};

use super::{Project, job, pod};

impl Project {
    /// Builds a bundle with the pod `name`, whose image is called `busybox` and prints `line`.
    fn bundle(&self, output: &str, name: &str, line: &str) {
        self.write("app.wasm", job(line));
        self.write("pod.yaml", pod(name, "busybox").to_string());
        self.husk(&format!("bundle build pod.yaml --image busybox=app.wasm -o {output}")).ok();
    }
}

#[test]
fn each_bundle_runs_its_own_image() {
    let project = Project::new();
    project.bundle("one.tar", "one", "first");
    project.bundle("two", "two", "second");
    project.husk("bundle keygen release").ok();
    project.husk("bundle sign --key release.pem one.tar").ok();

    let mut plain = pod("plain", "busybox");
    plain["spec"]["containers"][0]["command"] = json!(["echo", "built-in"]);
    project.write("plain.yaml", plain.to_string());
    project.write("busybox", job("a file"));

    let output = project.husk("run -o raw one.tar two plain.yaml").ok();
    let mut lines = Vec::from_iter(output.lines());
    lines.sort_unstable();
    assert_eq!(lines, ["built-in", "first", "second"]);

    let output = project.husk("run one.tar --image busybox=app.wasm");
    assert!(output.code == BAD_INPUT && output.err.contains("--image cannot replace"), "{output:?}");
}

#[test]
fn data_directory_keeps_only_claims() {
    let project = Project::new();
    let claim = json!({
        "apiVersion": "v1",
        "kind": "PersistentVolumeClaim",
        "metadata": {"name": "data"},
        "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Mi"}}},
    });
    let mut pod = pod("app", "busybox");
    pod["spec"]["volumes"] = json!([{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}]);
    pod["spec"]["containers"][0]["volumeMounts"] = json!([{"name": "data", "mountPath": "/data"}]);
    pod["spec"]["containers"][0]["command"] = json!(["sh", "-c", "echo run >> /data/log; cat /data/log"]);
    project.manifest(&[claim, pod]);
    project.husk("bundle build pod.yaml -o edge.tar").ok();

    assert_eq!(project.husk("run -o raw edge.tar --data-dir data").ok(), "run\n");
    assert_eq!(project.husk("run -o raw edge.tar --data-dir data").ok(), "run\nrun\n");

    let entries = fs::read_dir(project.path("data")).expect("a directory");
    assert_eq!(Vec::from_iter(entries.map(|entry| entry.expect("an entry").file_name())), ["claims"]);
}

#[test]
fn watched_bundle_follows_a_rebuild() {
    for output in ["edge.tar", "edge"] {
        let project = Project::new();
        project.bundle(output, "app", "first");
        let mut run = start(&project.path(output), &["--watch"]);
        run.wait_for_log("app", "first");

        project.bundle(output, "app", "second");
        run.wait_for_log("app", "second");

        run.interrupt();
        run.finish();
    }
}

#[test]
fn released_bundles_are_checked_and_run() {
    let project = Project::new();
    fixtures::unpack("bundles", project.0.path());
    for bundle in ["fuel.tar", "epochs.tar"] {
        assert_eq!(project.husk(&format!("check {bundle}")).ok(), "bundle edge is valid\ndefault/bundled is valid\n");
    }

    for release in ["v3", "v4"] {
        fixtures::unpack(&format!("../{release}/bundle"), project.0.path());
        let output = project.husk("run -o raw exit.tar");
        assert!(output.code == 1 && output.err.contains("exit code 3"), "{output:?}");
    }
}

#[test]
fn check_names_the_file_inside_a_bundle() {
    let project = Project::new();
    project.write("library.wat", r#"(module (func (export "_start") (param i32)))"#);
    project.write("pod.yaml", pod("app", "./library.wat").to_string());
    project.husk("bundle build pod.yaml -o edge.tar").ok();

    for (input, file) in [("pod.yaml", "pod.yaml"), ("edge.tar", "edge.tar(pod.yaml)")] {
        let output = project.husk(&format!("check {input}"));
        assert!(output.code == BAD_INPUT && output.err.contains("has no entry point"), "{output:?}");
        assert!(output.err.starts_with(&format!("{file}:1: error: spec.containers[0].image: ")), "{output:?}");
    }
}

#[test]
fn unusable_archives_get_a_remedy() {
    let project = Project::new();
    project.bundle("edge.tar", "app", "first");
    fixtures::unpack("mcu", project.0.path());

    let bundle = fs::read(project.path("edge.tar")).expect("readable");
    for length in [0, 40, 600] {
        project.write(&format!("cut-{length}.tar"), &bundle[..length]);
    }

    project.bundle("image", "app", "first");
    let index = fs::read(project.path("image/index.json")).expect("readable");
    let mut index: Value = serde_json::from_slice(&index).expect("JSON");
    index["annotations"] = json!({});
    project.write("image/index.json", index.to_string());

    for subcommand in ["run", "check", "bundle build -o other.tar"] {
        for (input, remedy) in [
            ("cut-0.tar", "copy it again"),
            ("cut-40.tar", "copy it again"),
            ("cut-600.tar", "copy it again"),
            ("image", "husk image import"),
            ("netduinoplus2/greenhouse.husk", "board apply"),
        ] {
            let output = project.husk(&format!("{subcommand} {input}"));
            assert!(output.code == BAD_INPUT && output.err.contains(remedy), "{subcommand} {input}: {output:?}");
        }
    }
}

#[test]
fn other_subcommands_name_the_right_one() {
    let project = Project::new();
    let world = World::new(&[]);
    let apply = format!("apply --socket {} -f", world.path("husk.sock").display());

    for bundle in ["edge.tar", "edge"] {
        project.bundle(bundle, "app", "first");
        for (subcommand, remedy) in [(&*apply, "bundle import"), ("bundle build -o other.tar", "bundle migrate")] {
            let output = project.husk(&format!("{subcommand} {bundle}"));
            assert!(output.code != 0 && output.err.contains(remedy), "{output:?}");
        }
    }
}
