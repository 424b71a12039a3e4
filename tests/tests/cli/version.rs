//! `husk version`.

use std::process::Command;

use husk_prerequisites::MOUNT_NAMESPACE;
use husk_test_support::husk::command;

use crate::cli::agent::{CommandOutput, TestAgent};

const VERSION: &str = env!("CARGO_PKG_VERSION");

/// Returns the lines `Commit` and `Engine` that correspond to the JSON output.
fn build_lines() -> String {
    let output = command().args(["version", "--client", "-o", "json"]).output().expect("husk starts");
    let versions: serde_json::Value = serde_json::from_slice(&output.stdout).expect("JSON");
    let client = &versions["clientVersion"];

    let commit = client["gitCommit"].as_str().unwrap_or("unknown");
    let suffix = if client["gitTreeState"] == "dirty" { "-dirty" } else { "" };
    let engine = client["engineVersion"].as_str().expect("an engine version");
    format!("Commit: {commit}{suffix}\nEngine: {engine}\n")
}

#[test]
fn prints_client_and_server_versions() {
    let agent = TestAgent::start();
    let versions = agent.json(&["version"]);
    assert_eq!(versions["clientVersion"]["gitVersion"], format!("v{VERSION}"));
    let server = versions["serverVersion"]["gitVersion"].as_str().expect("a server version");
    assert!(server.starts_with("v1.") && server.ends_with(&format!("+husk-{VERSION}")), "{server}");
    let text = format!("Client Version: v{VERSION}\nServer Version: {server}\n{}", build_lines());
    assert_eq!(agent.husk(&["version"]).ok(), text);
    assert!(agent.husk(&["version", "-o", "yaml"]).ok().contains("\nserverVersion:\n"));
    assert_eq!(agent.json(&["version", "--client"]).get("serverVersion"), None);
}

#[test]
fn unreachable_named_agent_is_an_error() {
    let directory = tempfile::tempdir().expect("a directory");
    let version = |more: &[&str]| {
        let mut husk = command();
        CommandOutput::new(
            husk.args(["version", "--socket"]).arg(directory.path().join("none")).args(more).output().expect("starts"),
        )
    };
    let result = version(&[]);
    assert_eq!(result.out, format!("Client Version: v{VERSION}\n{}", build_lines()));
    assert!(result.failed().contains("cannot connect to the agent"));
    assert_eq!(version(&["--client"]).ok(), format!("Client Version: v{VERSION}\n"));
}

#[test]
fn succeeds_without_an_agent() {
    // An empty /run in a private namespace hides any real agent on the default socket.
    let isolated = |program: &std::ffi::OsStr| {
        let mut unshare = Command::new("unshare");
        unshare.args(["--map-root-user", "--mount", "sh", "-c", r#"mount -t tmpfs none /run && exec "$0" version"#]);
        unshare.arg(program).env_remove("HUSK_SOCKET").output()
    };
    if !MOUNT_NAMESPACE.check(isolated("true".as_ref()).is_ok_and(|output| output.status.success())) {
        return;
    }
    let result = CommandOutput::new(isolated(command().get_program()).expect("unshare starts"));
    assert!(result.err.starts_with("no server version: "), "{result:?}");
    assert_eq!(result.ok(), format!("Client Version: v{VERSION}\n{}", build_lines()));
}
