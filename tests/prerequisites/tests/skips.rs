//! Runs a test in a child process, with and without its prerequisite, and checks how it is reported.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::{Command, Output};
use std::{env, thread};

use husk_prerequisites::{kubectl, not_applicable, skip_reasons};
use tempfile::TempDir;

const CHILD: &str = "HUSK_PREREQUISITES_CHILD";
const NO_KUBECTL: &str = "needs kubectl 1.30 or newer; run `cargo xtask setup`";

/// Runs the calling test again in a child process whose `PATH` and cache are `dir`. In the child, runs `body` and
/// returns `None`.
fn in_child(dir: &TempDir, ci: &str, body: fn()) -> Option<Output> {
    if env::var_os(CHILD).is_some() {
        body();
        return None;
    }
    let mut child = Command::new(env::current_exe().expect("the path of this test"));
    child.args(["--exact", thread::current().name().expect("the harness names the thread after the test")]);
    child.env(CHILD, "1").env("CI", ci).env("PATH", dir.path()).env("XDG_CACHE_HOME", dir.path());
    Some(child.output().expect("the child starts"))
}

fn empty() -> TempDir {
    tempfile::tempdir().expect("a directory")
}

fn install_kubectl(path: &Path, version: &str) {
    fs::create_dir_all(path.parent().expect("a directory")).expect("created");
    // A shell writes the file: a fork of this process could hold it open for writing while it is executed (ETXTBSY).
    let script = format!("printf '#!/bin/sh\\necho Client Version: {version}\\n' > \"$0\"");
    assert!(Command::new("/bin/sh").args(["-c", &script]).arg(path).status().expect("sh starts").success());
    fs::set_permissions(path, Permissions::from_mode(0o755)).expect("made executable");
}

#[track_caller]
fn assert_passes_with_skips(output: &Output, reasons: &[&str]) {
    assert!(output.status.success() && String::from_utf8_lossy(&output.stdout).contains("1 passed"), "{output:?}");
    assert_eq!(skip_reasons(&String::from_utf8_lossy(&output.stderr)), reasons);
}

#[test]
fn missing_prerequisite_is_a_named_skip() {
    let Some(output) = in_child(&empty(), "", || assert_eq!(kubectl::newest(), None)) else { return };
    assert_passes_with_skips(&output, &[NO_KUBECTL]);
    assert!(String::from_utf8_lossy(&output.stderr).contains("SKIPPED missing_prerequisite_is_a_named_skip: "));
}

#[test]
fn missing_prerequisite_fails_in_ci() {
    let Some(output) = in_child(&empty(), "true", || drop(kubectl::all())) else { return };
    assert!(!output.status.success() && String::from_utf8_lossy(&output.stdout).contains(NO_KUBECTL), "{output:?}");
}

#[test]
fn inapplicable_test_is_a_skip_in_ci() {
    let Some(output) = in_child(&empty(), "true", || not_applicable("no budget")) else { return };
    assert_passes_with_skips(&output, &["not applicable: no budget"]);
}

#[test]
fn old_kubectl_is_missing() {
    let dir = empty();
    install_kubectl(&dir.path().join("kubectl"), "v1.20.2");
    let Some(output) = in_child(&dir, "", || assert!(kubectl::all().is_empty())) else { return };
    assert_passes_with_skips(&output, &[NO_KUBECTL]);
}

#[test]
fn unpacked_kubectl_is_found_beside_an_old_one() {
    let dir = empty();
    install_kubectl(&dir.path().join("kubectl"), "v1.20.2");
    install_kubectl(&dir.path().join("husk/kubectl/usr/bin/kubectl"), "v1.32.3");
    let body = || assert!(kubectl::newest().is_some_and(|program| program.ends_with("usr/bin/kubectl")));
    let Some(output) = in_child(&dir, "true", body) else { return };
    assert_passes_with_skips(&output, &[]);
}

#[test]
fn dispatcher_is_replaced_by_its_versions() {
    let dir = empty();
    for name in ["kubectl", "kubectl.1.29", "kubectl.1.31"] {
        install_kubectl(&dir.path().join(name), "v1.32.4-dispatcher");
    }
    let body = || {
        assert_eq!(kubectl::all().len(), 2);
        assert!(matches!(&kubectl::with_websockets()[..], [only] if only.ends_with("kubectl.1.31")));
    };
    let Some(output) = in_child(&dir, "true", body) else { return };
    assert_passes_with_skips(&output, &[]);
}
