//! The example `embed` as a crate of its own, with Husk as a Git dependency.

use std::fs;
use std::path::Path;

use husk_test_support::installation::{assert_embedded_pod_switches_lamp, cargo, succeed};

use crate::install::{checkout, profile};

/// `husk` has no library and is not built. It only selects the features with which `cargo install` has compiled the rest.
const MANIFEST: &str = r#"
[package]
name = "embed"
edition = "2024"

[dependencies]
embedded-hal = "1"
husk = { git = "URL" }
husk-agent = { git = "URL", default-features = false }
husk-engine = { git = "URL", default-features = false }
tokio = { version = "1", features = ["macros", "rt-multi-thread", "signal"] }

[workspace]
"#;

/// Builds the crate with the dependencies in the target directory `builds`, and checks that it runs its pod.
pub(crate) fn assert_builds_and_runs(project: &Path, builds: &Path) {
    let workspace = fs::read_to_string(checkout().join("Cargo.toml")).expect("readable");
    let profiles = &workspace[workspace.find("\n[profile.").expect("the profiles come last")..];
    let manifest = MANIFEST.replace("URL", &format!("file://{}", checkout().display())) + profiles;

    fs::create_dir_all(project.join("src")).expect("created");
    fs::write(project.join("Cargo.toml"), manifest).expect("written");
    fs::copy(checkout().join("Cargo.lock"), project.join("Cargo.lock")).expect("copied");
    fs::copy(checkout().join("runtime/agent/examples/embed/main.rs"), project.join("src/main.rs")).expect("copied");

    // This adds the Git sources to the lock file, and keeps all other versions.
    succeed(cargo().current_dir(project).args(["update", "--workspace"]));
    let mut install = cargo();
    install.current_dir(project).args(["install", "--locked", "--path", ".", "--root", "."]);
    install.args(["--profile", &profile(), "--target", "host-tuple", "--target-dir"]).arg(builds);
    assert!(install.status().expect("cargo starts").success(), "{install:?}");

    assert_embedded_pod_switches_lamp(&project.join("bin/embed"));
}
