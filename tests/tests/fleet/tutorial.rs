//! Follows the tutorials that run on the cluster of `cargo xtask cluster`.

use std::fs::{self, DirBuilder};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::Path;
use std::process::Command;

use husk_prerequisites::{CONTROL_PLANE, MOSQUITTO, OPENSSL, SYSTEMD_ANALYZE, built, find_program};
use husk_test_support::husk::{command, root};
use husk_test_support::namespace::is_isolated;
use husk_test_support::world::compiled_shell;
use husk_tests::tutorial::Tutorial;

use crate::fleet::site::compiled_images;

/// Spares an agent the compilation of the toolbox.
fn seed_code_cache(data_dir: &Path) {
    let code = compiled_shell();
    let cache = data_dir.join("modules");
    DirBuilder::new().recursive(true).mode(0o700).create(&cache).expect("a directory");
    fs::copy(&code, cache.join(code.file_name().expect("a name"))).expect("copied");
}

/// Checks the relay's unit with systemd, and its flags with `husk`.
fn verify_unit(unit: &str, file: &Path) {
    let (_, start) = unit.split_once("ExecStart=/usr/local/bin/husk").expect("a command");
    let start = start.replace("\\\n", "");
    let arguments = start.lines().next().expect("a line").split_whitespace();
    let output = command().args(arguments).arg("--help").output().expect("husk starts");
    assert!(output.status.success(), "{output:?}");

    let Some(analyze) = SYSTEMD_ANALYZE.check_some(find_program("systemd-analyze")) else { return };
    fs::write(file, unit.replace("/usr/local/bin/husk", &built::binary("husk").to_string_lossy())).expect("written");
    let verified = Command::new(analyze).args(["verify", "--man=no"]).arg(file).output().expect("it starts");
    assert!(verified.status.success() && !String::from_utf8_lossy(&verified.stderr).contains("husk"), "{verified:?}");
}

/// Opens a page, and starts its cluster. `added` are the data directories of the agents that the page starts itself.
fn start(page: &str, added: &[&str]) -> Option<Tutorial> {
    // Nothing can be built inside the namespace.
    let mut cluster = Command::new(built::binary("local-cluster"));
    if !CONTROL_PLANE.check(husk_control_plane::is_installed()) || !is_isolated() {
        return None;
    }
    let mut tutorial = Tutorial::open(page, &command());
    let dir = tutorial.path("target/cluster");
    let nodes = [&["edge-1", "edge-2", "edge-3"][..], added].concat();
    for node in &nodes {
        tutorial.show_on_failure(&format!("target/cluster/{node}.log"));
    }

    // The command builds the cluster's programs, and then starts this one.
    assert_eq!(tutorial.skip("cargo xtask"), "cargo xtask cluster\n");
    cluster.arg(&dir).arg(built::binary("husk")).arg(root().join("deploy")).arg("3");
    tutorial.start_console(cluster, &["The cluster is ready"]);
    for node in nodes {
        seed_code_cache(&dir.join(node));
    }
    Some(tutorial)
}

#[test]
fn tutorial_works() {
    let Some(broker) = MOSQUITTO.check_some(find_program("mosquitto")) else { return };
    let Some(_) = OPENSSL.check_some(find_program("openssl")) else { return };
    let Some(mut tutorial) = start("docs/tutorials/fleet.md", &["pump-1"]) else { return };
    tutorial.show_on_failure("target/cluster/relay.log");
    tutorial.provide("mosquitto", &broker);

    let code = compiled_images().display().to_string();
    tutorial.execute(&format!("for cache in target/cluster/edge-?/modules; do cp '{code}'/*.cwasm $cache; done"));

    let unit = tutorial.skip("[Service]");
    verify_unit(&unit, &tutorial.path("husk-relay.service"));

    // These need real machines.
    tutorial.skip("sudo systemctl enable");
    tutorial.skip("sudo husk join");
    tutorial.finish();
}

#[test]
fn replace_node() {
    let Some(mut tutorial) = start("docs/guide/recovery.md#replacing-a-node-of-a-cluster", &["new"]) else { return };
    tutorial.finish();
}
