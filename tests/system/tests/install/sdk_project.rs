//! A project from `husk new --sdk`. Its first build compiles wit-bindgen, which is too slow for the default tier.

use std::fs;
use std::path::Path;

use husk_test_support::installation::{Installation, POD_TIMEOUT, cargo, log, succeed};

use crate::install::checkout;

/// Checks that the project that the installed binary creates builds and runs.
pub(crate) fn assert_builds_and_runs(installation: &Installation) {
    succeed(&mut installation.husk(&["new", "--sdk", "sensor"]));
    let project = installation.path("sensor");

    // With fixed versions and a lasting build directory, later runs compile no dependency.
    fs::copy(checkout().join("examples/guests/Cargo.lock"), project.join("Cargo.lock")).expect("copied");
    let builds = Path::new(env!("CARGO_TARGET_TMPDIR")).with_file_name("guests").join("sdk-project");
    let mut build = cargo();
    build.current_dir(&project).args(["build", "--release", "--target", "wasm32-wasip2", "--target-dir"]);
    succeed(build.arg(&builds));

    let module = "wasm32-wasip2/release/sensor.wasm";
    fs::create_dir_all(project.join("target/wasm32-wasip2/release")).expect("created");
    fs::copy(builds.join(module), project.join("target").join(module)).expect("copied");

    let events = succeed(&mut installation.husk(&["run", "sensor/pod.yaml", "-o", "json", "--timeout", POD_TIMEOUT]));
    let lines = log(&events, "sensor").join("\n");
    assert!(lines.contains("Hello from sensor") && lines.contains("done"), "{events}");
}
